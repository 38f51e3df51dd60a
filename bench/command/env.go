package command

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// startTimeout limits the formation of a deployment.
const startTimeout = 3 * time.Minute

// ErrNoNetwork reports that this machine cannot emulate hosts.
var ErrNoNetwork = errors.New("emulated hosts are unavailable")

// Env is what a subcommand works with. Its methods, except Invoke, are safe for concurrent use.
type Env struct {
	Report *report.Report
	// Logf prints a line of progress.
	Logf func(format string, args ...any)
	// Seed is the value of the -seed flag.
	Seed uint64
	// Ignored names the variables of a cluster that the user has set, and that no process of the harness inherits.
	Ignored []string

	program program
	mu      sync.Mutex
	dir     string
	network *network.Network
}

// Invoke runs another subcommand, which adds its results to the same report. Spaces separate the arguments in line.
func (e *Env) Invoke(ctx context.Context, line string) error {
	run, err := e.program.parse(strings.Fields(line), e, new(outputFlags))
	if err != nil {
		return err
	}
	return run(ctx, e)
}

// TempDir creates a directory. It is removed when the subcommand ends, unless that has failed.
// The data of nodes in it stays only after a failed check.
func (e *Env) TempDir(name string) (string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.dir == "" {
		dir, err := os.MkdirTemp("", "clusterkit-bench-")
		if err != nil {
			return "", err
		}
		e.dir = dir
	}
	return os.MkdirTemp(e.dir, name+"-")
}

// Start builds and starts a system, in a new TempDir if spec.Dir is empty. The caller must close
// the deployment. Most subcommands use With instead.
func (e *Env) Start(ctx context.Context, system cluster.System, spec cluster.Spec) (cluster.Deployment, error) {
	e.Logf("starting %s", system.Name)
	if err := build(ctx, system.Programs); err != nil {
		return nil, err
	}
	if spec.Dir == "" {
		dir, err := e.TempDir(system.Name)
		if err != nil {
			return nil, err
		}
		spec.Dir = dir
	}
	durability := system.Durability
	if isOnTmpfs(spec.Dir) {
		durability = durabilityOnTmpfs(durability)
	}
	e.Report.SetDurability(system.Name, durability)
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	d, err := system.Start(ctx, spec)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", system.Name, err)
	}
	return d, nil
}

func build(ctx context.Context, programs []string) error {
	for _, dir := range programs {
		if _, err := cluster.Build(ctx, dir); err != nil {
			return err
		}
	}
	return nil
}

// childExit is the exit status of the copy of this program that ran in private namespaces.
type childExit int

func (c childExit) Error() string {
	return fmt.Sprintf("the isolated run exited with status %d", int(c))
}

// Network returns the emulated network, for Spec.Network. Call it before any other work, and return
// its error: it runs the whole command again in private network and mount namespaces, and in the
// original process the error carries the exit status of that run. Only ErrNoNetwork may be handled.
//
// Modules cannot be downloaded inside the namespaces, so Network first builds the given programs.
func (e *Env) Network(ctx context.Context, programs ...string) (*network.Network, error) {
	return e.joinNetwork(ctx, programs, func() (*network.Network, error) { return network.New(e.Seed), nil })
}

// BridgedNetwork is like Network, but the network comes from network.NewBridged.
// A subcommand may use only one of the two methods.
func (e *Env) BridgedNetwork(ctx context.Context, programs ...string) (*network.Network, error) {
	return e.joinNetwork(ctx, programs, network.NewBridged)
}

func (e *Env) joinNetwork(
	ctx context.Context, programs []string, create func() (*network.Network, error),
) (*network.Network, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.network != nil {
		return e.network, nil
	}
	if err := network.Supported(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoNetwork, err)
	}
	if err := build(ctx, programs); err != nil {
		return nil, err
	}
	inside, status, err := network.Isolate()
	if err != nil {
		return nil, err
	}
	if !inside {
		return nil, childExit(status)
	}
	e.network, err = create()
	if err != nil {
		return nil, err
	}
	_, err = e.network.Join(netip.MustParseAddr("10.99.255.1"))
	return e.network, err
}

// close removes the temporary files. With keepLogs it removes only the nodes' data, and with
// keepData as well it removes nothing.
func (e *Env) close(keepLogs, keepData bool) (err error) {
	if e.network != nil {
		err = e.network.Close()
	}
	if !keepLogs || e.dir == "" {
		return errors.Join(err, os.RemoveAll(e.dir))
	}
	e.Logf("logs are kept in %s", e.dir)
	if keepData {
		return err
	}
	dataDirs, _ := fs.Glob(os.DirFS(e.dir), "*/node-*/data") // the pattern is valid
	for _, dir := range dataDirs {
		err = errors.Join(err, os.RemoveAll(filepath.Join(e.dir, dir)))
	}
	return err
}
