package fault

import (
	"context"
	"errors"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// None does nothing. It is the control case.
var None = Fault{Name: "none", Apply: func(context.Context, Target) (Heal, error) { return nil, nil }}

// Kill sends SIGKILL. Healing starts the node again.
var Kill = Fault{Name: "kill", Apply: func(_ context.Context, t Target) (Heal, error) {
	return t.startIfStopped, t.Kill()
}}

// Restart stops the node gracefully. Healing starts it again.
var Restart = Fault{Name: "restart", Apply: func(ctx context.Context, t Target) (Heal, error) {
	return t.startIfStopped, t.Deployment.StopNode(ctx, t.Node)
}}

// Pause freezes the process with SIGSTOP. Its sockets stay open.
var Pause = Fault{Name: "pause", Apply: func(_ context.Context, t Target) (Heal, error) {
	return func(context.Context) error { return t.Resume() }, t.Pause()
}}

// Stall freezes the process for the given pause at the start of every period, until it is healed.
func Stall(pause, period time.Duration) Fault {
	return Fault{Name: "stall", Apply: func(ctx context.Context, t Target) (Heal, error) {
		stalling, stop := context.WithCancel(context.WithoutCancel(ctx))
		var loop sync.WaitGroup
		var err error
		loop.Go(func() {
			for err == nil && stalling.Err() == nil {
				err = t.StartPause()
				_ = cluster.Sleep(stalling, pause) // the loop condition handles cancellation
				err = errors.Join(err, t.Resume())
				_ = cluster.Sleep(stalling, period-pause)
			}
		})
		return func(context.Context) error {
			stop()
			loop.Wait()
			return err
		}, nil
	}}
}

// CPULoad runs two busy loops per core. It affects the whole machine, whichever node is the target.
var CPULoad = Fault{Name: "cpu-load", Apply: func(ctx context.Context, _ Target) (Heal, error) {
	var loops Active
	for range 2 * runtime.NumCPU() {
		loop := &cluster.Process{Args: []string{"sh", "-c", "while :; do :; done"}, Log: os.DevNull}
		if err := loop.Start(); err != nil {
			return nil, errors.Join(err, loops.Heal(ctx))
		}
		loops = append(loops, func(context.Context) error { return loop.Kill() })
	}
	return loops.Heal, nil
}}

// Wipe kills the node and empties its data directory. Healing starts it again, and a ClusterKit
// node then joins through a peer. Wait for the deployment to settle before wiping another node.
var Wipe = Fault{Name: "wipe", Apply: func(_ context.Context, t Target) (Heal, error) {
	if err := t.Kill(); err != nil {
		return nil, err
	}
	if peers := cluster.Running(t.Peers); len(peers) > 0 {
		t.Setenv("BOOTSTRAP", "")
		t.Setenv("JOIN_ADDR", peers[0].Addr(cluster.HTTP))
	}
	// The directory itself may be a mount point.
	entries, err := os.ReadDir(t.DataPath())
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(t.DataPath(entry.Name())))
	}
	return t.startIfStopped, err
}}

var errNotClusterKit = errors.New("this fault applies only to ClusterKit systems")

// Drain moves all partitions off a ClusterKit node. Healing lets them return.
var Drain = Fault{Name: "drain", Apply: func(ctx context.Context, t Target) (Heal, error) {
	c := cluster.Of(t.Deployment)
	if c == nil {
		return nil, errNotClusterKit
	}
	if err := t.WaitMember(ctx); err != nil {
		return nil, err
	}
	undrain := func(ctx context.Context) error { return c.Post(ctx, "/nodes/"+t.ID+"/uncordon", nil) }
	return undrain, c.Post(ctx, "/nodes/"+t.ID+"/drain", nil)
}}

// Join adds a node to a ClusterKit cluster. The node stays after healing.
var Join = Fault{Name: "join", Apply: func(ctx context.Context, t Target) (Heal, error) {
	c := cluster.Of(t.Deployment)
	if c == nil {
		return nil, errNotClusterKit
	}
	_, err := c.StartNode(ctx)
	return nil, err
}}

// ClockJump kills the node and starts it with its monotonic and boot clocks advanced by whole
// seconds. Healing kills it again and starts it with the machine's clocks. It needs root.
func ClockJump(ahead time.Duration) Fault {
	seconds := strconv.Itoa(int(ahead.Seconds()))
	return Fault{Name: "clock-jump", Tool: "unshare", Apply: func(_ context.Context, t Target) (Heal, error) {
		restart := func(wrapper ...string) error {
			t.Wrapper = wrapper
			return errors.Join(t.Kill(), t.Start())
		}
		heal := func(context.Context) error { return restart() }
		return heal, restart("unshare", "--time", "--boottime", seconds, "--monotonic", seconds, "--")
	}}
}

func (t Target) startIfStopped(context.Context) error {
	if t.Running() {
		return nil
	}
	return t.Start()
}
