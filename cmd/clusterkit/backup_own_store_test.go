package main

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

func TestBackup_SaysWhenItOmitsTheOwnStore(t *testing.T) {
	t.Parallel()
	table := func(ck *clusterkit.ClusterKit) { replica.New[int](ck, "table", replica.Options{}) }
	for name, program := range map[string]struct {
		omits bool
		setup func(*clusterkit.ClusterKit)
	}{
		"OnPartitionChange": {true, func(ck *clusterkit.ClusterKit) {
			ck.OnPartitionChange(func(string, *clusterkit.Node, *clusterkit.Node) {})
		}},
		"OnTransition and a table": {true, func(ck *clusterkit.ClusterKit) {
			table(ck)
			ck.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
		}},
		"a table": {false, table},
		"a route, a job and a cache": {false, func(ck *clusterkit.ClusterKit) {
			workload.Route(ck, "route", (*http.Request).UserAgent, http.NotFoundHandler())
			workload.Singleton(ck, "job", func(ctx context.Context, _ clusterkit.FencingToken) error {
				<-ctx.Done()
				return nil
			})
			cache.New(ck, "cache", cache.Options{MaxBytes: 1 << 20},
				func(context.Context, string) (int, error) { return 1, nil })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			config := &clusterkit.Config{PartitionCount: 2, ReplicationFactor: 1}
			ck := startNode(t, clusterkit.Options{NodeID: "node-1", Config: config}, program.setup)
			if err := ck.WaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
			run := func(notice string, args ...string) string {
				code, stdout, stderr := runCLI(t.Context(), args...)
				if code != 0 || strings.Contains(stdout+stderr, notice) != program.omits {
					t.Errorf("%q: got exit %d and %q, want a notice: %t", args, code, stdout+stderr, program.omits)
				}
				return stdout
			}
			const notice = "does not include the program's own store"
			addr := ck.Snapshot().Node("node-1").IP
			run(notice, "backup", "--without-own-store", "--addr", addr)
			code, content, stderr := runCLI(t.Context(), "backup", "--addr", addr)
			isRefused := code == exitIncomplete && strings.Contains(stderr, "--without-own-store")
			if isRefused != program.omits || (!isRefused && code != exitOK) {
				t.Errorf("got exit %d and %q, want an error that names the flag: %t", code, stderr, program.omits)
			}
			file := writeFile(t, func(w io.Writer) error {
				_, err := io.WriteString(w, content)
				return err
			})
			run(notice, "verify-backup", file)
			run("omits_own_store", "verify-backup", file, "--json")
			run(notice, "restore", file, "--addr", addr)
		})
	}
}
