package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// findSchemaFaults describes the parts of the table on which the replicas of a key could disagree. Each database has
// other keys, and applies their changes in another order. So a follower could reject a row that its primary has
// accepted, or generate another value for it.
const findSchemaFaults = `
SELECT format('the unique index %s spans keys: drop it, and store each unique value as a key of its own',
		indexrelid::regclass)
	FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attname = 'key'
	WHERE indrelid = 'kv'::regclass AND indisunique AND attnum <> ALL (indkey[0:indnkeyatts - 1])
UNION ALL
SELECT format('the constraint %I of %s spans keys: drop it, and keep related data under one key',
		conname, conrelid::regclass)
	FROM pg_constraint
	WHERE 'kv'::regclass IN (conrelid, confrelid) AND contype IN ('f', 'x') -- foreign keys and exclusions
UNION ALL
SELECT format('each database generates its own values for the column %I: '
		'give it a constant default or none, and put the value into the change', attname)
	FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid -- A domain can have a default too.
		LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
	WHERE attrelid = 'kv'::regclass AND NOT attisdropped AND attgenerated = ''
		AND (attidentity <> '' OR coalesce(pg_get_expr(adbin, adrelid), typdefault) !~ $1)`

// constantPattern matches a constant as PostgreSQL prints it, such as 'Paris'::text, 1.5 or (0)::bigint.
const constantPattern = `^(('([^']|'')*'|NULL|\([0-9.]+\)|ARRAY\[\])(::[^']+)?|[0-9.]+|true|false)$`

// checkSchema refuses a table with constraints or generated values that span keys.
func (d *database) checkSchema(ctx context.Context) error {
	rows, _ := d.pool.Query(ctx, findSchemaFaults, constantPattern)
	faults, err := pgx.CollectRows(rows, pgx.RowTo[string]) // It also returns the error of Query.
	if err == nil && len(faults) > 0 {
		err = fmt.Errorf("the replicas of the table kv would differ:\n%s", strings.Join(faults, "\n"))
	}
	return err
}
