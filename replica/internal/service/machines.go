package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// executableBuild returns a hash of the program's file. If it cannot read that, each start counts as a new binary.
var executableBuild = sync.OnceValue(func() uint64 {
	path, _ := os.Executable()                  // Without a path, Open fails.
	if file, err := os.Open(path); err == nil { //#nosec G304 -- it is this program
		digest := xxhash.New()
		if _, err = io.Copy(digest, file); errors.Join(err, file.Close()) == nil {
			return digest.Sum64()
		}
	}
	return rand.Uint64() //#nosec G404 -- it is no secret
})

func (s *Service) openMachines(nodeOptions attach.TablesConfig) (err error) {
	declared := make(map[string]*machine.Declaration)
	for name, table := range s.declared {
		if table.Machine != nil {
			declared[name] = table.Machine
		}
	}
	if s.machineListener, err = s.node.ListenStream(machine.Protocol); err != nil {
		return err
	}
	config := machine.Config{Host: s.node, Options: nodeOptions, Router: s.router, Declared: declared}
	if config.Build = s.testBuild; config.Build == 0 && len(declared) > 0 {
		config.Build = executableBuild()
	}
	s.machines, err = machine.NewManager(config)
	return err
}

// Machines returns the node's state machines, or nil until the cluster has registered this process.
func (s *Service) Machines() *machine.Manager {
	if !s.running.Load() || !s.isAccepted() {
		return nil
	}
	return s.machines
}

// StopMachines implements attach.Tables.
func (s *Service) StopMachines(ctx context.Context) {
	if s.running.Load() {
		s.machines.Stop(ctx)
	}
}

// MachineProblems implements attach.Tables.
func (s *Service) MachineProblems() []topology.ServiceProblem {
	if !s.running.Load() {
		return nil
	}
	return s.machines.Problems()
}

// ReadyObstacle implements attach.Tables.
func (s *Service) ReadyObstacle() string {
	switch {
	case s.running.Load():
		return s.machines.ReadyObstacle()
	case s.node.Topology().HasMachines():
		return "the node has not opened its state machines"
	}
	return ""
}

// SplitObstacle implements attach.Tables.
func (s *Service) SplitObstacle() string {
	switch {
	case s.running.Load():
		return s.machines.SplitObstacle()
	case s.node.Topology().HasMachines():
		return "it has not opened its state machines: wait until it is ready"
	}
	return ""
}

// CheckPromotion implements attach.Tables.
func (s *Service) CheckPromotion(ctx context.Context, p *topology.Partition) error {
	if !s.running.Load() {
		return errNotStarted
	}
	return s.machines.CheckPromotion(ctx, p)
}

// admitCommand lets a state machine decide whether the engine gets a command, and makes the response wait for it.
func (s *Service) admitCommand(in *incoming) disposition {
	var refusal protocol.Response
	in.proposal, refusal = s.machines.Admit(&in.Request, func(response protocol.Response) {
		in.Response = response
		in.respond()
	})
	if in.proposal == nil {
		in.refuse(refusal.Status, refusal.Message)
		return completed
	}
	return forEngine
}

// checkKind returns why a request does not suit a table or a state machine, or "".
func (t *catalogTable) checkKind(request *protocol.Request) string {
	write := &request.Write
	switch {
	case !t.Options.StateMachine && (write.ChangesLog() || request.Range.OfLog || request.Op.IsQuery()):
		return fmt.Sprintf("%q is a table, and takes no commands or queries: use package replica", t.Name)
	case !t.Options.StateMachine || request.Op == protocol.OpDescribe || write.ChangesLog() || request.Op.IsQuery():
		return ""
	case write.IsCheck() && !request.ForClient: // A machine looks for a stored result.
		return ""
	case request.Op == protocol.OpScan && request.Range.OfLog && !request.ForClient: // A restore checks its target.
		return ""
	}
	return fmt.Sprintf("%q is a state machine, and has no keys: use package statemachine", t.Name)
}
