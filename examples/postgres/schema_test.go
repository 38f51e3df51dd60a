//go:build postgres

package main

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

// copyPartition copies partition 1.
func copyPartition(ctx context.Context, from, to *database) error {
	var saved bytes.Buffer
	if err := from.Save(ctx, 1, &saved); err != nil {
		return err
	}
	return to.Load(ctx, 1, &saved)
}

func TestCopy_LosesNothingDuringAMigration(t *testing.T) {
	const (
		city    = "ADD city text DEFAULT 'Paris'"
		country = "ADD country text DEFAULT 'France'"
		odd     = `ADD "a ""b" numeric(4, 2) DEFAULT 1, ADD note text DEFAULT E'\t\n\\', ADD empty jsonb`
		derived = "ADD size int GENERATED ALWAYS AS (length(value)) STORED"
	)
	ctx, source, _ := openTestDatabase(t)
	target := startServer(t)
	source.exec("kv", "ALTER DATABASE kv SET DateStyle = 'SQL, DMY'", "ALTER DATABASE kv SET extra_float_digits = -9")
	for _, test := range []struct {
		name           string
		source, target string // the changes of each table before the copy
		values         string // what one row of the source has
		later          string // the change of the target after the copy
		wantError      string // of the copy, until that change
		columns, want  string
	}{
		{
			name: "another order", source: city + "," + country, target: country + "," + city, values: "city = 'Lyon'",
			columns: "city, country", want: "Lyon|France\nParis|France",
		},
		{name: "the target has more", target: city, columns: "city", want: "Paris\nParis"},
		{
			name: "each has one that the other lacks", source: city, target: country, later: city,
			columns: "city, country", want: "Paris|France\nParis|France",
		},
		{
			name: "the source has more, with odd defaults", source: odd + "," + city, target: city, later: odd,
			values: "city = NULL", columns: `"a ""b", length(note), empty, city`, want: "1.00|3||\n1.00|3||Paris",
		},
		{
			name: "the target lacks a column with a value", source: city, values: "city = 'Lyon'", later: city,
			wantError: `column "city": add that column`, columns: "city", want: "Lyon\nParis",
		},
		{
			name: "the target lacks a column with a null", source: city, values: "city = NULL", later: city,
			wantError: `column "city": add that column`, columns: "city IS NULL", want: "t\nf",
		},
		{
			name: "another default", source: city, target: "ADD city text DEFAULT 'Rome'",
			columns: "city", want: "Paris\nParis",
		},
		{name: "a computed column", source: derived, target: derived, columns: "size", want: "4\n3"},
		{
			name: "other settings and a wider type", source: "ADD day date, ADD share float8, ADD visits int",
			target:  "ADD day date, ADD share float8, ADD visits bigint",
			values:  "day = '2020-02-01', share = 0.123456789012, visits = 7",
			columns: "day, share, visits", want: "2020-02-01|0.123456789012|7\n||",
		},
	} {
		t.Log(test.name)
		open := func(s *server, change string) *database {
			s.exec("kv", "DROP TABLE IF EXISTS kv", createTable)
			if change != "" {
				s.exec("kv", "ALTER TABLE kv "+change)
			}
			db, err := openDatabase(ctx, s.url("kv"))
			must(t, err)
			t.Cleanup(db.close)
			return db
		}
		from, to := open(source, test.source), open(target, test.target)
		must(t, from.Apply(ctx, []store.Change{set(1, "a", "blue"), set(1, "b", "red")}))
		must(t, to.Apply(ctx, []store.Change{set(1, "old", "green")}))
		if test.values != "" {
			source.exec("kv", "UPDATE kv SET "+test.values+" WHERE key = 'a'")
		}
		err := copyPartition(ctx, from, to)
		if test.later != "" {
			target.exec("kv", "ALTER TABLE kv "+test.later)
		}
		if test.wantError != "" {
			wantError(t, err, test.wantError)
			wantRows(t, target, map[int]map[string]string{1: {"old": "green"}})
			err = copyPartition(ctx, from, to)
		}
		must(t, err)
		wantRows(t, target, map[int]map[string]string{1: {"a": "blue", "b": "red"}})
		if got := target.query("SELECT " + test.columns + " FROM kv ORDER BY key"); got != test.want {
			t.Errorf("got the rows %q, want %q", got, test.want)
		}
	}
}

func TestCopy_RefusesBadInput(t *testing.T) {
	ctx, s, db := openTestDatabase(t)
	must(t, db.Apply(ctx, []store.Change{set(1, "color", "blue")}))
	var saved strings.Builder
	must(t, db.Save(ctx, 1, &saved))
	for input, want := range map[string]string{
		"":                             "does not begin with its columns",
		"another format\n":             "does not begin with its columns",
		saved.String() + "1\n":         "damaged row",
		saved.String()[:saved.Len()-3]: "damaged row",
	} {
		wantError(t, db.Load(ctx, 1, strings.NewReader(input)), want)
		wantRows(t, s, map[int]map[string]string{1: {"color": "blue"}})
	}
	s.exec("kv", "ALTER TABLE kv ADD CHECK (value <> 'blue') NOT VALID")
	if err := db.Load(ctx, 1, strings.NewReader(saved.String())); !errors.Is(err, clusterkit.ErrInvalid) {
		t.Errorf("got %v for a row that the server refuses, want ErrInvalid", err)
	}
}

func TestSchema_MustNotSpanKeys(t *testing.T) {
	ctx, s, _ := openTestDatabase(t)
	const generates = "generates its own values for the column c"
	for change, want := range map[string]string{
		"ALTER TABLE kv ADD c text UNIQUE":                                          "unique index kv_c_key spans keys",
		"CREATE UNIQUE INDEX i ON kv (partition, md5(value))":                       "unique index i spans keys",
		"CREATE UNIQUE INDEX i ON kv (value) INCLUDE (key)":                         "unique index i spans keys",
		"CREATE UNIQUE INDEX i ON kv (length(key))":                                 "unique index i spans keys",
		"ALTER TABLE kv ADD CONSTRAINT x EXCLUDE (value WITH =)":                    "constraint x of kv spans keys",
		"CREATE TABLE t (c int PRIMARY KEY); ALTER TABLE kv ADD c int REFERENCES t": "kv_c_fkey of kv spans keys",
		"CREATE TABLE t (p int, k bytea, FOREIGN KEY (p, k) REFERENCES kv)":         "t_p_k_fkey of t spans keys",
		"ALTER TABLE kv ADD c serial":                                               generates,
		"ALTER TABLE kv ADD c int GENERATED BY DEFAULT AS IDENTITY":                 generates,
		"ALTER TABLE kv ADD c uuid DEFAULT gen_random_uuid()":                       generates,
		"ALTER TABLE kv ADD c timestamptz DEFAULT CURRENT_TIMESTAMP":                generates,
		"ALTER TABLE kv ADD c text DEFAULT 'at ' || now()":                          generates,
		"CREATE DOMAIN d AS date DEFAULT now(); ALTER TABLE kv ADD c d":             generates,

		// These are accepted.
		"ALTER TABLE kv ADD a bigint DEFAULT 0::bigint, ADD b text[] DEFAULT ARRAY[]::text[]":       "",
		"CREATE INDEX ON kv (value); CREATE UNIQUE INDEX ON kv (value, key)":                        "",
		"CREATE TABLE t (id serial PRIMARY KEY)":                                                    "",
		"ALTER TABLE kv ADD c serial UNIQUE; ALTER TABLE kv DROP c":                                 "",
		"ALTER TABLE kv ADD a bigint DEFAULT 0 CHECK (a >= 0), ADD b float8 DEFAULT -1.5":           "",
		"ALTER TABLE kv ADD a varchar(20) DEFAULT 'it''s now()', ADD b varchar(9) DEFAULT NULL":     "",
		"ALTER TABLE kv ADD a bool DEFAULT false, ADD b text[] DEFAULT '{}', ADD c real DEFAULT .5": "",
	} {
		t.Log(change)
		s.exec("kv", "DROP TABLE IF EXISTS kv, t", createTable, change)
		db, err := openDatabase(ctx, s.url("kv"))
		if want != "" {
			wantError(t, err, want)
			continue
		}
		must(t, err)
		db.close()
	}
}
