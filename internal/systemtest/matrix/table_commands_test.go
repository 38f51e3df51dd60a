package matrix

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/backup/revert"
	"github.com/skshohagmiah/clusterkit/internal/tableimport"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// tableCommands runs the commands of the features "imports" and "reverts", with one node as their --addr. Only the
// command gives a key its value, so the ledger notices one that reports success without an effect. A call does not
// repeat a command that has failed.
type tableCommands struct {
	process
	entries *replica.Table[string]
}

func declareImports(p process) app {
	a := declareTables(p).(*tablesApp)
	a.command = tableCommands{process: p, entries: a.entries}.importKey
	return a
}

func declareReverts(p process) app {
	a := declareTables(p).(*tablesApp)
	a.command = tableCommands{process: p, entries: a.entries}.revertKey
	return a
}

// lossyClient returns the client of the command for a key. For one key in three, it loses the first request that
// contains marker, and for another one that request's response. An event alone would never make a command repeat its
// write, because a node holds a request through a failover, and the calls of a killed node are canceled.
func (c tableCommands) lossyClient(key, marker string) *adminclient.Batch {
	what := loss(key[len(key)-1] % 3)
	var hasLost atomic.Bool
	client := &adminclient.Batch{Client: c.client}
	client.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if hasLost.Load() { // The next node may hang, and would hold the request for longer than callLimit.
			addr = c.client.Addr.Base.Host
		}
		conn, err := c.client.Dial(ctx, network, addr)
		if err != nil || what == loseNothing {
			return conn, err
		}
		isVictim := func(b []byte) bool { return bytes.Contains(b, []byte(marker)) && !hasLost.Swap(true) }
		return &lossyConn{Conn: conn, loss: what, isVictim: isVictim}, nil
	}
	return client
}

// loss is what a lossyConn does to a request.
type loss byte

const (
	loseNothing loss = iota
	loseRequest
	loseResponse
)

var errLost = errors.New("the test has broken the connection")

// lossyConn breaks before or after the node has handled the write for which isVictim is true.
type lossyConn struct {
	net.Conn
	loss     loss
	isVictim func([]byte) bool
	isDeaf   atomic.Bool
}

func (c *lossyConn) Write(b []byte) (int, error) {
	if c.isVictim(b) {
		if c.loss == loseRequest {
			return 0, errLost
		}
		c.isDeaf.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *lossyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.isDeaf.Load() {
		return 0, errLost
	}
	return n, err
}

// importKey runs "clusterkit table import" with two lines for a new key. The first must win, even if the command
// has to send them again.
func (c tableCommands) importKey(ctx context.Context, key string) error {
	send, err := tableimport.Connect(ctx, c.lossyClient(key, `"second"`), "tables/entries", false)
	if err != nil {
		return err
	}
	lines := fmt.Sprintf(`{"key":%q,"value":%[1]q}`+"\n"+`{"key":%[1]q,"value":"second"}`, key)
	ignore := func(tableimport.Progress, []tableapi.LeftLine) error { return nil }
	done, err := tableimport.Run(ctx, strings.NewReader(lines), send, ignore)
	if err == nil && (done.Imported+done.Present != 1 || done.Left != 1) {
		c.t.Errorf("the import of %s has the result %+v, want one line done and one left", key, done)
	}
	return err
}

// revertKey writes a bad value, and runs "clusterkit table revert" with a line that gives the key as the old value.
func (c tableCommands) revertKey(ctx context.Context, key string) error {
	const bad = "bad"
	if err := checked(c.t, c.entries.Set(ctx, key, bad)); err != nil {
		return err
	}
	written, err := c.entries.GetEntry(ctx, key)
	if checked(c.t, err) != nil {
		return err
	}
	t := attach.Of(c.node).Topology()
	line := new(revert.Formatter).FormatLine(archive.RowChange{
		ClusterID: t.ClusterID, Time: time.Now(), Table: t.Table("entries"), Key: []byte(key),
		Kind: tablebackup.ChangePut, Revision: written.Revision, TransactionTables: []string{"entries"},
		Old: &tablebackup.Entry{Value: []byte(key), TTL: written.TTL, Remaining: written.TTL},
		New: &tablebackup.Entry{Value: []byte(bad)},
	}, nil)
	input, err := revert.Read(ctx, bytes.NewReader(line), func(int) {})
	if err != nil {
		return err
	}
	defer input.Close()
	result, err := backup.Revert(ctx, c.lossyClient(key, `"writes"`), input, revert.Options{Now: time.Now()})
	if err == nil && result.Counts[revert.Reverted]+result.Counts[revert.AlreadyReverted] != 1 {
		return fmt.Errorf("the revert has left its change: %v", result.Counts)
	}
	return err
}
