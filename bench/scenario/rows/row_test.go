package rows

import (
	"slices"
	"strings"
	"testing"
)

func TestParse_ReadsEachPart(t *testing.T) {
	for _, want := range []Row{
		{Name: "getmany100/http/10B/4", Feature: "getmany", Count: 100, Interface: HTTP, Bytes: 10, Callers: 4},
		{Name: "get/owner/4KB/64", Feature: "get", Interface: Owner, Bytes: 4000, Callers: 64},
		{Name: "get1000000/node/1MB/1", Feature: "get", Count: 1e6, Interface: Node, Bytes: 1e6, Callers: 1},
		{Name: "set/cli/200map/2", Feature: "set", Interface: CLI, Entries: 200, Callers: 2},
		{Name: "idle4096/client/0B/1", Feature: "idle", Count: 4096, Interface: Client, Callers: 1},
	} {
		if got, err := Parse(want.Name); err != nil || got != want {
			t.Errorf("got %+v and %v, want %+v", got, err, want)
		}
	}
}

func TestParse_SaysWhatIsWrong(t *testing.T) {
	for name, want := range map[string]string{
		"":                                    "is not FEATURE/INTERFACE/SIZE/CALLERS",
		"get/http/10B":                        "is not FEATURE/INTERFACE/SIZE/CALLERS",
		"get/http/10B/1/tls":                  "is not FEATURE/INTERFACE/SIZE/CALLERS",
		"fetch/http/10B/1":                    `unknown feature "fetch": use one of get, getmanyN,`,
		"backup5/http/10B/1":                  `backup has no interface "http": use one of cli`,
		"scan/http/10B/1":                     "scan needs the number of rows",
		"scan0/http/10B/1":                    `the number of rows is "0"`,
		"scan99999999999999999999/http/10B/1": "use 1 to 10000000",
		"lock5/client/0B/1":                   "lock takes no number",
		"lock/client/10B/1":                   "use the size 0B",
		"get/http/10/1":                       `unknown size "10"`,
		"get/http/-1B/1":                      `unknown size "-1B"`,
		"get/http/0B/1":                       `the size in B is "0"`,
		"get/http/KB/1":                       `the size in KB is ""`,
		"get/http/5MB/1":                      "use 1 to 4",
		"get/http/0map/1":                     `the size of the map is "0"`,
		"propose/client/5map/1":               "stores strings",
		"get/http/10B/many":                   `the number of callers is "many"`,
		"load100/http/10B/2":                  "only one caller",
		"idle16/client/0B/2":                  "only one caller",
	} {
		if _, err := Parse(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", name, err, want)
		}
	}
}

func parseAll(t *testing.T, names string) (rows []Row) {
	t.Helper()
	for name := range strings.FieldsSeq(names) {
		r, err := Parse(name)
		if err != nil {
			t.Fatal(err)
		}
		rows = append(rows, r)
	}
	return rows
}

func TestDefaults_AreRows(t *testing.T) {
	if len(parseAll(t, defaults)) == 0 {
		t.Error("there are no default rows")
	}
}

func TestGroupByCluster_GivesABackupOnlyItsOwnRows(t *testing.T) {
	got := groupByCluster(parseAll(t, `copy9/cli/1B/1 set/cli/1B/1 backup8/cli/1B/1 backup9/cli/2B/1 backup9/cli/1B/1
		idle9/client/0B/1 get/http/2map/4 propose/client/1B/1`))
	var want [][]Row
	for _, names := range []string{
		"backup9/cli/1B/1 copy9/cli/1B/1", "get/http/2map/4 set/cli/1B/1", "backup8/cli/1B/1", "backup9/cli/2B/1",
		"idle9/client/0B/1", "propose/client/1B/1",
	} {
		want = append(want, parseAll(t, names))
	}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %v, want %v", got, want)
	}
}
