package matrix

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"regexp"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// This file runs the commands "backup" and "restore" over the simulated network, and reads their files.

// dialLimit is how long a command waits for a connection.
const dialLimit = 3 * time.Second

// adminClient returns the client of a command whose --addr is any node. It finds the other nodes by itself.
func (w *world) adminClient() adminclient.Client {
	return w.clientOf(w.topology().Node(nodeID(w.anyNode())).IP)
}

func (w *world) clientOf(addr string) adminclient.Client {
	client := adminclient.Client{Dial: w.dial}
	panicOn(client.Addr.UnmarshalText([]byte(addr)))
	return client
}

func (w *world) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialLimit)
	defer cancel()
	return w.cluster.Dial(ctx, addr)
}

// backUp runs "clusterkit backup".
func (w *world) backUp() io.Reader {
	w.t.Helper()
	file, client := new(bytes.Buffer), &adminclient.Batch{Client: w.adminClient()}
	_, err := backup.Take(w.within(operationLimit), client, file, backup.TakeOptions{Now: time.Now})
	w.must("backup", err)
	return file
}

// restorePoint returns a function that runs "clusterkit restore", and so takes the cluster back to the present. That
// uses the archive if the feature has one, and otherwise a backup.
func (w *world) restorePoint() (restore func(backup.RestoreOptions) error) {
	w.t.Helper()
	var file io.Reader
	var at time.Time
	if w.archiver != nil {
		at = w.archiver.catchUp()
	} else {
		file = w.backUp()
	}
	return func(options backup.RestoreOptions) (err error) {
		w.isHistoryBroken = true
		ctx, client := w.within(settleLimit), &adminclient.Batch{Client: w.adminClient()}
		var r *backup.Restoration
		if file != nil {
			r, err = backup.Prepare(ctx, client, file, options)
		} else {
			index, _ := w.archiver.awaitMoment(time.Now()) // It then has writes that the restore must leave out.
			r, err = backup.PrepareMoment(ctx, client, index, at, options)
		}
		if err != nil {
			return err
		}
		defer r.Close()
		return r.Run(ctx)
	}
}

// readExport returns the chunks of a backup that has only tables and state machines.
func readExport(file io.Reader) (chunks []*tablebackup.Chunk, _ error) {
	err := visitExport(file, func(chunk *tablebackup.Chunk) error {
		chunks = append(chunks, chunk)
		return nil
	})
	return chunks, err
}

func visitExport(file io.Reader, visit func(*tablebackup.Chunk) error) error {
	_, _, err := backup.Read(file, func(chunk backup.Chunk) error {
		tables, err := tablebackup.Parse(chunk.Data)
		if err != nil {
			return err
		}
		return visit(tables)
	})
	return err
}

// rowName is a key of a table, or that of a command of a state machine. With an empty key, it is the table itself.
type rowName struct{ table, key string }

// usualKey matches the keys of load.newKey. Only package replica can decode a command, but its key is plain text.
var usualKey = regexp.MustCompile(`key-\d{5}`)

// restoredRows returns what a restore of an export would write: the values of the keys, and the indexes of the
// commands. A key or a command that it would write twice has both.
func (w *world) restoredRows(export []*tablebackup.Chunk) map[rowName]string {
	w.t.Helper()
	requests, err := tablebackup.Requests(export, tablebackup.Options{})
	w.must("plan a restore", err)
	rows, archives := make(map[rowName]string), make(map[tablebackup.Snapshot][]byte)
	for _, request := range requests {
		for _, table := range request.Restore.Tables {
			rows[rowName{table: table.Name}] = fmt.Sprintf("version %d, %+v", table.Version, table.Options)
		}
		for _, part := range request.Parts {
			archives[part.Snapshot] = append(archives[part.Snapshot], part.Archive...)
			panicOn(tablebackup.Unpack(part.Entries, func(e tablebackup.Entry) {
				rows[rowName{e.Table, string(e.Key)}] += string(e.Value)
			}))
			panicOn(tablebackup.UnpackCommands(part.Commands, func(index uint64, stored []byte) {
				if key := usualKey.Find(stored); key != nil { // An upgrade has none.
					rows[rowName{part.Snapshot.Machine.Name, string(key)}] += fmt.Sprint("command ", index)
				}
			}))
		}
	}
	for snapshot, files := range archives {
		// The archive of a machine has its files as they are, and tallyFile is the last one.
		if start := bytes.Index(files, []byte(`{"Last":`)); start >= 0 {
			var state tallyState
			panicOn(json.Unmarshal(files[start:], &state))
			for key, found := range state.Marks {
				rows[rowName{snapshot.Machine.Name, key}] += fmt.Sprint("command ", found.Index)
			}
		}
	}
	return rows
}
