// Package pod implements package statefulset, which documents its behavior. It is not public API. Tests use it to run
// pods in virtual time, with their own signals and a stand-in for the Kubernetes API.
//
// A [Pod] has three phases. [New] decides whether a node that has left may join again (record.go). The node then runs
// as any other. After SIGTERM, the pod reads its StatefulSet twice a second, derives its fate (fate.go), and takes one
// step toward that (termination.go), until the node may stop or has left.
package pod

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// stepInterval is the pause between two steps of a termination, and between attempts to cancel a leave.
	stepInterval = 500 * time.Millisecond
	// commitTimeout limits one attempt to commit a command. It outlasts the election of a leader.
	commitTimeout = 3 * time.Second
)

// Pod runs one process of a node in a StatefulSet. It is not safe for concurrent use.
type Pod struct {
	node   *clusterkit.ClusterKit
	host   attach.Node
	logger *slog.Logger
	dir    dataDir
	api    API
	name   podName
	uid    string

	// hadLeft is true if the node had left before this process. If it does not join again, staysOut is true too.
	hadLeft, staysOut bool
	// leave is nil unless a pod has begun a leave, and has not canceled it.
	leave *leaveRecord
}

// New prepares the start of a node in the pod with the given UID. The node must not have started.
// The error is ErrInvalid if the node runs in Kubernetes without the UID or the name of its pod.
func New(node *clusterkit.ClusterKit, api API, uid string) (*Pod, error) {
	host := attach.Of(node)
	p := &Pod{node: node, host: host, logger: host.Logger(), dir: dataDir(host.DataDir()), api: api, uid: uid}
	if api.URL == "" {
		return p, nil
	}
	var isPodName bool
	if p.name, isPodName = parsePodName(host.ID()); !isPodName {
		return nil, fmt.Errorf("%w: NodeID %q is not the name of a StatefulSet's pod, such as app-0: "+
			"set NODE_ID from metadata.name; in a Deployment, call ClusterKit.Run", clusterkit.ErrInvalid, host.ID())
	}
	if uid == "" {
		return nil, fmt.Errorf("%w: POD_UID is not set: set it from the pod's metadata.uid", clusterkit.ErrInvalid)
	}
	if err := p.openVolume(); err != nil {
		return nil, fmt.Errorf("clusterkit: %w", err)
	}
	return p, nil
}

// openVolume follows the table at leaveRecord.
//
// A node that joins again keeps its files. The cluster has forgotten it, so it copies all its replicas, like a new
// node. But it remembers its cluster, whereas app-0 with a wiped volume could bootstrap a second one.
func (p *Pod) openVolume() error {
	p.hadLeft = p.dir.hasLeaveMarker()
	record, err := p.dir.readRecord()
	switch {
	case err != nil:
		return err
	case !p.hadLeft:
		p.leave = record
	case record == nil || record.PodUID == p.uid:
		p.staysOut, p.leave = true, record
	default:
		p.logger.Info("the node had left in an earlier pod, and joins again")
		return p.dir.remove(raftstore.LeaveMarkerFile, recordFile)
	}
	return nil
}

// Run is ClusterKit.Run, except that the node first meets its fate when terminated is done.
func (p *Pod) Run(terminated context.Context, server *http.Server, options ...clusterkit.WorkloadOption) error {
	running, stop := context.WithCancel(context.WithoutCancel(terminated))
	var tasks sync.WaitGroup
	if !p.staysOut {
		tasks.Go(func() { p.checkAccess(running) })
		tasks.Go(func() {
			defer stop()
			p.awaitSignal(running, terminated)
			p.terminate(running)
		})
	}
	err := p.node.Run(running, server, options...)
	stop()
	tasks.Wait()

	switch {
	case p.staysOut && p.leave != nil && errors.Is(err, clusterkit.ErrLeft):
		return fmt.Errorf("%w in this pod: to let it join again, delete the pod", clusterkit.ErrLeft)
	case p.hasLeftByRequest(err):
		return errors.Join(err, p.dir.writeRecord(&leaveRecord{PodUID: p.uid}))
	}
	return err
}

// hasLeftByRequest reports whether the node has completed a leave of this pod, or one of an operator. The leave of an
// earlier pod keeps that pod's record, so that the node joins again when this container restarts.
func (p *Pod) hasLeftByRequest(runErr error) bool {
	return p.uid != "" && !p.staysOut && p.dir.hasLeaveMarker() && !errors.Is(runErr, clusterkit.ErrRefused) &&
		(p.leave == nil || p.leave.PodUID == p.uid)
}

// checkAccess warns of a missing permission, route or StatefulSet now, because a scale-in would be too late.
func (p *Pod) checkAccess(ctx context.Context) {
	if p.api.URL == "" {
		return
	}
	_, err := p.api.wantedPods(ctx, p.name.set)
	if errors.Is(err, errNotFound) {
		p.logger.Warn("the StatefulSet does not exist, so a scale-in only stops this pod: run it in a StatefulSet, "+
			"and set NODE_ID from metadata.name", "statefulset", p.name.set)
		return
	}
	if err == nil {
		_, err = p.api.deletionOf(ctx, p.host.ID(), p.uid)
	}
	if err != nil && ctx.Err() == nil {
		p.logger.Warn("cannot read the Kubernetes API: while that lasts, a scale-in only stops this pod", "error", err)
	}
}

// awaitSignal returns when one of the contexts is done. Until then it tries to cancel the leave of an earlier process.
// Kubernetes has started this one, so the node is wanted again.
func (p *Pod) awaitSignal(running, terminated context.Context) {
	ctx, cancel := context.WithCancel(running)
	defer cancel()
	defer context.AfterFunc(terminated, cancel)()
	for p.cancelLeave(ctx) != nil && wakeup.Sleep(ctx, stepInterval) {
	}
	<-ctx.Done()
}

// recordLeave stores that this pod is about to change its node's intent, unless it has done so.
func (p *Pod) recordLeave(current topology.NodeIntent) {
	if p.leave != nil && p.leave.PodUID == p.uid {
		return
	}
	if p.leave == nil {
		p.leave = &leaveRecord{EarlierIntent: current}
	}
	p.leave.PodUID = p.uid
	if err := p.dir.writeRecord(p.leave); err != nil { // A node with a full disk must be able to leave too.
		p.logger.Warn("cannot record the leave: if it is interrupted, the next pod continues it", "error", err)
	}
}

// cancelLeave gives the node back the intent that it had before its leave. It does nothing if there is no leave.
func (p *Pod) cancelLeave(ctx context.Context) error {
	if p.leave == nil {
		return nil
	}
	if err := p.commit(ctx, fsm.SetIntent{Node: p.host.ID(), Intent: p.leave.EarlierIntent}); err != nil {
		return err
	}
	p.leave = nil
	p.logger.Info("the leave is canceled")
	if err := p.dir.remove(recordFile); err != nil {
		p.logger.Warn("cannot delete the record of the leave", "error", err)
	}
	return nil
}

func (p *Pod) commit(ctx context.Context, commands ...fsm.Command) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	return p.host.Operate(ctx, commands...)
}
