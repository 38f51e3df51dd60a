package ledger

import (
	"fmt"
	"hash/fnv"
)

// Prune deletes the tenants for which keep returns false, in one transaction. With it, the cluster can split its
// partitions: each half starts as a copy of the ledger, and drops the tenants of the other half.
func (l *Ledger) Prune(keep func(tenant string) bool) error {
	var foreign []string
	err := l.forEach(`SELECT tenant FROM balances`, func(tenant string) {
		if !keep(tenant) {
			foreign = append(foreign, tenant)
		}
	})
	if err != nil {
		return err
	}
	return l.writer.transact(func() error {
		for _, tenant := range foreign {
			err := l.writer.exec(`DELETE FROM entries WHERE tenant = ?1; DELETE FROM balances WHERE tenant = ?1`,
				tenant)
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// Checksum hashes all entries and balances, so that ClusterKit can compare the replicas. It hashes the rows
// and not the file, because a replica that began as a snapshot has the same rows in different pages.
func (l *Ledger) Checksum() (uint64, error) {
	hash := fnv.New64a()
	queries := []string{
		`SELECT concat_ws(' ', hex(tenant), hex(id), amount, time) FROM entries ORDER BY tenant, id`,
		`SELECT concat_ws(' ', hex(tenant), balance) FROM balances ORDER BY tenant`,
	}
	if l.version >= VersionWithParents { // The checksum of an older version must equal that of an older build.
		queries = append(queries,
			`SELECT concat_ws(' ', hex(tenant), hex(id), hex(parent)) FROM parents ORDER BY tenant, id`)
	}
	for _, query := range queries {
		if err := l.forEach(query, func(row string) { fmt.Fprintln(hash, row) }); err != nil {
			return 0, err
		}
	}
	return hash.Sum64(), nil
}

// forEach calls visit for each row of a query with one column.
func (l *Ledger) forEach(query string, visit func(string)) error {
	rows, err := l.Query(query)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var value string
		if err := rows.Scan(&value); err != nil {
			return err
		}
		visit(value)
	}
	return rows.Err()
}
