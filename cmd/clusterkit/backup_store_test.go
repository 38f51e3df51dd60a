package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/ring"
)

// backUpDuring makes a backup, and calls event on the primary of partition-1 while that is held in Save.
func backUpDuring(s *shop, event func(primary int)) (file string, err error) {
	held, release := s.holdOnce(func(_ int, method string, p int) bool { return method == "Save" && p == 1 })
	s.entry.Store(int32((s.primaryOf(1) + 1) % s.Len()))
	var running sync.WaitGroup
	running.Go(func() { file, err = s.backup() })
	event(<-held)
	release()
	running.Wait()
	return file, err
}

func wantInBackup(t *testing.T, file string, rows map[string]string) {
	t.Helper()
	target := newShop(t, shopConfig{nodes: 1})
	target.mustRestore(file, restoreCmd{})
	target.wantRows(rows)
}

func TestBackup_HasTheStoreWhateverHappensDuringSave(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(s *shop, primary int){
		"writes during two minutes": func(s *shop, _ int) {
			time.Sleep(2 * time.Minute)
			s.fill("row-", 40, 0)
		},
		"a crash": func(s *shop, primary int) { s.Kill(primary) },
		"a restart": func(s *shop, primary int) {
			mustSucceed(s.t, s.Stop(primary))
			s.Restart(primary)
		},
		"an emptied database": func(s *shop, primary int) {
			s.databases[primary].Replace(memdb.Contents{})
		},
		"an emptied database that the node has noticed": func(s *shop, primary int) {
			s.intercept(func(ctx context.Context, node int, method string, _ int) error {
				if node == primary && method == "Load" {
					<-ctx.Done()
				}
				return ctx.Err()
			})
			s.databases[primary].Replace(memdb.Contents{})
			time.Sleep(2 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				s := newShop(t, shopConfig{nodes: 3})
				rows := s.fill("row-", 40, 0)
				file, err := backUpDuring(s, func(primary int) { event(s, primary) })
				mustSucceed(t, err)
				wantInBackup(t, file, rows)
			})
		})
	}
}

func TestBackup_IsRefusedByANodeThatLacksTheStore(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		s := newShop(t, shopConfig{nodes: 3, canary: "node-3"})
		mustSucceed(t, s.Start(3))
		s.mustBackup()
		s.entry.Store(3)
		_, err := s.backup()
		wantContains(t, "backup", fmt.Sprint(err), "node-3 lacks the store")
	})
}

func TestBackup_FailsIfTheStoreIsSplitOrRestored(t *testing.T) {
	t.Parallel()
	for want, event := range map[string]func(s *shop, earlier string){
		"split during the backup": func(s *shop, _ string) {
			mustSucceed(s.t, s.Node(0).Admin().SplitPartitions(s.t.Context(), 8))
		},
		"a restore has finished": func(s *shop, earlier string) { s.mustRestore(earlier, restoreCmd{Overwrite: true}) },
	} {
		t.Run(want, func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				s := newShop(t, shopConfig{nodes: 3})
				earlier := s.mustBackup()
				file, err := backUpDuring(s, func(int) { event(s, earlier) })
				wantContains(t, "backup", fmt.Sprint(err), want)
				if _, err := execute(t.Context(), &verifyBackupCmd{File: "-"}, file); err == nil {
					t.Error("the file of the failed backup is intact")
				}
			})
		})
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func TestBackup_StartsAPartitionAgainThatWasPartlyWritten(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		s := newShop(t, shopConfig{nodes: 3, partitions: 1})
		rows := s.fill("row-", 40, storebackup.PieceBytes/4)
		primary := s.primaryOf(0)
		s.entry.Store(int32((primary + 1) % 3))
		var file strings.Builder
		out := writerFunc(func(b []byte) (int, error) {
			if file.Len() > storebackup.PieceBytes {
				s.Kill(primary)
			}
			return file.Write(b)
		})
		command := backupCmd{apiClient: s.client()}
		mustSucceed(t, command.Run(&env{ctx: t.Context(), stdout: out, stderr: io.Discard, now: time.Now}))
		if count := strings.Count(file.String(), `"partition":0,"bytes"`); count != 1 ||
			!strings.Contains(file.String(), `"attempt":`) {
			t.Fatal("the backup was not interrupted within the partition")
		}
		target := newShop(t, shopConfig{nodes: 1, partitions: 1})
		target.mustRestore(file.String(), restoreCmd{})
		target.wantRows(rows)
	})
}

func TestVerifyBackup_ChecksThePartitionsOfAStore(t *testing.T) {
	t.Parallel()
	first := storebackup.Piece{Partition: 1, Bytes: []byte("abc")}
	last := storebackup.Piece{Partition: 1, Offset: 3, IsLast: true}
	again := storebackup.Piece{Partition: 1, Attempt: 1, Bytes: []byte("abcde"), IsLast: true}
	spliced := storebackup.Piece{Partition: 1, Attempt: 1, Offset: 3, IsLast: true}
	for name, test := range map[string]struct {
		pieces []storebackup.Piece
		want   string
	}{
		"whole":       {[]storebackup.Piece{first, last}, "3 B, with the partition count 2 and the hash md5"},
		"begun again": {[]storebackup.Piece{first, again}, "store        5 B,"},
		"missing":     {nil, "partition-1 of its store is missing or truncated"},
		"truncated":   {[]storebackup.Piece{first}, "partition-1 of its store is missing or truncated"},
		"a gap":       {[]storebackup.Piece{last}, "does not fit, at byte 3"},
		"spliced":     {[]storebackup.Piece{first, spliced}, "does not fit, at byte 3"},
		"twice":       {[]storebackup.Piece{first, last, again}, "does not fit, at byte 0"},
		"one more":    {[]storebackup.Piece{again, {Partition: 2, IsLast: true}}, "its header does not name"},
	} {
		var file strings.Builder
		layout := &storebackup.Layout{Partitions: 2, Hash: "md5"}
		w, err := backup.NewWriter(&file, backup.Header{ClusterID: "c", Store: layout})
		mustSucceed(t, err)
		for _, piece := range append(test.pieces, storebackup.Piece{IsLast: true}) {
			data, err := json.Marshal(piece)
			mustSucceed(t, err)
			mustSucceed(t, w.Add(backup.Chunk{Store: storebackup.Name, Data: data}))
		}
		mustSucceed(t, w.Finish())
		output, err := execute(t.Context(), &verifyBackupCmd{File: "-"}, file.String())
		wantContains(t, name, fmt.Sprint(output, err), test.want)
	}
}

// The steps are those of "Import a database" in docs/own-storage.md.
func TestStart_ImportsTheDatabaseOfTheFirstNode(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		s := newShop(t, shopConfig{partitions: 16})
		locator, err := ring.NewLocator(ring.XXHash64, 16)
		mustSucceed(t, err)
		rows := make(map[string]string)
		for i := range 300 {
			key := fmt.Sprint("row-", i)
			rows[key] = "imported"
			s.databases[0].Set(locator.Locate(key), key, rows[key])
		}
		s.Restart(0)
		mustSucceed(t, s.Node(0).WaitReady(t.Context()))
		s.Restart(1, 2, 3, 4)
		s.WaitHealthy()
		s.wantRows(rows)
		s.Kill(0)
		s.wantRows(rows)
	})
}
