package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// A copy names its columns, because the database that loads it may have more, fewer, or another order. Its first line
// has the names. The second has the defaults, and each further line a row, both in the text format of COPY:
//
//	["partition","key","value","city"]
//	\N	\N	\N	Paris
//	7	\\x636f6c6f72	\\x626c7565	Paris

// portableText makes any server read the values as this one means them. pg_dump uses the same settings.
const portableText = "SET LOCAL DateStyle = ISO; SET LOCAL IntervalStyle = postgres; SET LOCAL extra_float_digits = 3"

// Save writes the columns and the rows of a partition.
func (d *database) Save(ctx context.Context, partition int, to io.Writer) error {
	if _, err := d.fence.settle(ctx); err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, d.bulk, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, portableText); err != nil {
			return err
		}
		names, defaults, err := columnsOf(ctx, tx.Conn())
		if err != nil {
			return err
		}
		if err := json.NewEncoder(to).Encode(names); err != nil {
			return err
		}
		for _, query := range []string{
			"SELECT " + strings.Join(defaults, ", "),
			fmt.Sprintf("SELECT %s FROM kv WHERE partition = %d", quoted(names), partition),
		} {
			if _, err := tx.Conn().PgConn().CopyTo(ctx, to, "COPY ("+query+") TO STDOUT"); err != nil {
				return err
			}
		}
		return nil
	})
}

// Load replaces the rows of a partition with those that Save has written. A column that the copy lacks gets its
// default. A column that the table lacks must have only its default, which adding the column will bring back.
func (d *database) Load(ctx context.Context, partition int, from io.Reader) error {
	if _, err := d.fence.settle(ctx); err != nil {
		return err
	}
	conn, err := d.bulk.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release() // It closes a connection whose transaction is open, which rolls that back.
	batch := &pgx.Batch{}
	batch.Queue("BEGIN")
	batch.Queue(commitDurably)
	batch.Queue("DELETE FROM kv WHERE partition = $1", partition)
	if err := conn.SendBatch(ctx, batch).Close(); err != nil {
		return err
	}
	present, _, err := columnsOf(ctx, conn.Conn())
	if err != nil {
		return err
	}
	rows, err := newRowReader(from, present)
	if err != nil {
		return err
	}
	if _, err := conn.Conn().PgConn().CopyFrom(ctx, rows, "COPY kv ("+quoted(rows.kept)+") FROM STDIN"); err != nil {
		return markRejection(err)
	}
	return d.fence.commit(ctx, conn, &pgx.Batch{}, "COMMIT")
}

// columnsOf returns the names of the table's columns, and their defaults as SQL. It leaves out the columns that
// PostgreSQL computes from the others.
func columnsOf(ctx context.Context, conn *pgx.Conn) (names, defaults []string, err error) {
	const query = `SELECT array_agg(attname::text ORDER BY attnum), array_agg(coalesce(
			'(' || pg_get_expr(adbin, adrelid) || ')::' || format_type(atttypid, atttypmod), 'NULL') ORDER BY attnum)
		FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
		WHERE attrelid = 'kv'::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = ''`
	err = conn.QueryRow(ctx, query).Scan(&names, &defaults)
	return names, defaults, err
}

func quoted(names []string) string {
	var identifiers []string
	for _, name := range names {
		identifiers = append(identifiers, pgx.Identifier{name}.Sanitize())
	}
	return strings.Join(identifiers, ", ")
}

// rowReader reads the rows of a copy, without the columns that the table lacks.
type rowReader struct {
	lines    *bufio.Reader
	names    []string // of the copy's columns
	defaults [][]byte // one for each name
	kept     []string // the names that the table has too
	unread   []byte   // the rest of the current row
}

func newRowReader(from io.Reader, present []string) (*rowReader, error) {
	r := &rowReader{lines: bufio.NewReader(from)}
	header, err := r.lines.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(header, &r.names)
	}
	if err == nil {
		r.defaults, err = r.readFields()
	}
	if err != nil {
		return nil, fmt.Errorf("the copy does not begin with its columns: %w", err)
	}
	r.kept = slices.DeleteFunc(slices.Clone(r.names), func(name string) bool { return !slices.Contains(present, name) })
	return r, nil
}

func (r *rowReader) Read(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		copied := copy(b[n:], r.unread)
		if n, r.unread = n+copied, r.unread[copied:]; len(r.unread) == 0 {
			r.unread, err = r.readRow()
		}
	}
	return n, err
}

func (r *rowReader) readRow() ([]byte, error) {
	fields, err := r.readFields()
	if err != nil {
		return nil, err
	}
	var kept [][]byte
	for i, name := range r.names {
		if slices.Contains(r.kept, name) {
			kept = append(kept, fields[i])
		} else if !bytes.Equal(fields[i], r.defaults[i]) {
			return nil, fmt.Errorf("the copy has values in the column %q: add that column to this database", name)
		}
	}
	return append(bytes.Join(kept, []byte("\t")), '\n'), nil
}

// readFields splits the next line. COPY escapes the tabs and newlines within values.
func (r *rowReader) readFields() ([][]byte, error) {
	line, err := r.lines.ReadBytes('\n')
	if err != nil && (len(line) == 0 || !errors.Is(err, io.EOF)) {
		return nil, err
	}
	line, isWhole := bytes.CutSuffix(line, []byte("\n"))
	fields := bytes.Split(line, []byte("\t"))
	if !isWhole || len(fields) != len(r.names) {
		return nil, errors.New("the copy has a damaged row")
	}
	return fields, nil
}
