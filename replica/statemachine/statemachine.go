package statemachine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/ring"
)

// ErrDiscarded means that an operator has skipped the command, or has accepted its loss. It has no effect.
// A repetition with the same idempotency key gets this error too.
const ErrDiscarded = tableerr.ErrDiscarded

// ErrStopped means that the partition's machine has stopped, and that no other replica can take over. The error's text
// has the cause and the way out. It comes together with replica.ErrUnavailable or replica.ErrUnknown.
const ErrStopped = tableerr.ErrMachineStopped

// Proposer sends commands to a state machine. Create it with [Dial]; a [Set] has one too. Its methods may be called
// concurrently.
type Proposer[C, R any] struct {
	raw       *rawtable.Table
	commands  *codec.Typed[C]
	results   *codec.Typed[R]
	clarifier *codec.Clarifier
}

// Set is a state machine in all partitions. Create it with [New]. Its methods may be called concurrently.
type Set[M Machine[C, R], C, R any] struct {
	Proposer[C, R]
	node    *clusterkit.ClusterKit
	service *service.Service
	version int
}

// New declares a state machine on a node. Call it before Start, on every node. The name has 1 to 128 printable bytes of
// UTF-8, and no table may have it.
//
// open returns the machine for a directory. That is empty for a new partition, and otherwise has what the machine or
// its Snapshot has written. ClusterKit creates, copies and deletes the directories, which are in DataDir. It calls open
// concurrently, and also to check a snapshot, so open must have no effect outside its directory.
//
// M must also implement [Checksummer], unless you pass [WithoutChecksum].
//
// If the declaration is invalid, Start returns the error, and so does every call. That includes replica.ErrType if
// values of C or R would not come back equal from their encoding. The cluster refuses a node whose C has changed the
// type of a field. Adding a field is safe, but a build that lacks it stops at the first command that sets it.
func New[M Machine[C, R], C, R any](
	node *clusterkit.ClusterKit, name string, open func(dir string) (M, error), options ...Option,
) *Set[M, C, R] {
	set := &Set[M, C, R]{node: node}
	if err := set.declare(name, open, options); err != nil {
		set.Proposer = Proposer[C, R]{raw: rawtable.Invalid(name, err)}
	}
	return set
}

func (s *Set[M, C, R]) declare(name string, open func(string) (M, error), list []Option) (err error) {
	if s.service, err = service.Attach(attach.Of(s.node)); err != nil {
		return err
	}
	o, err := s.configure(name, list)
	if err == nil && open == nil {
		err = fmt.Errorf("statemachine: %q: %w: the open function is nil", name, replica.ErrInvalid)
	}
	if mistake := checkMethods[M](!o.withoutChecksum); err == nil && mistake != nil {
		err = fmt.Errorf("statemachine: %q: %w: %w", name, replica.ErrInvalid, mistake)
	}
	if err != nil {
		return s.service.Reject(err)
	}
	s.raw = s.service.DB().LocalTable(name, o.timeout)
	s.version = o.version
	declaration := &machine.Declaration{
		Open: func(dir string) (machine.Instance, error) {
			opened, err := open(dir)
			return &instance[M, C, R]{Proposer: &s.Proposer, machine: opened}, err
		},
		Check: func(command []byte) error {
			_, err := s.commands.DecodeAll(command)
			return err
		},
		Syncs: implements[M, Syncer](), Prunes: implements[M, Pruner](), Checksums: !o.withoutChecksum,
		ApplyTimeout: o.applyTimeout, RetainBytes: o.retainBytes, Version: o.version,
		ConcurrentReads: o.concurrentReads, Migrates: implements[M, Migrator](), ChecksumVersion: o.checksumVersion,
	}
	record := topology.Table{Name: name, Format: s.commands.Format(), Version: o.version}
	record.Options.StateMachine = true
	return s.service.DeclareTable(service.Declaration{Table: record, Machine: declaration})
}

func checkName(name string) error {
	if name == "" || !textcheck.IsPrintable(name, protocol.MaxTableBytes) {
		return fmt.Errorf("%w: the name is invalid: use 1 to %d printable bytes of UTF-8",
			replica.ErrInvalid, protocol.MaxTableBytes)
	}
	return nil
}

// configure checks a declaration, and sets the codecs.
func (p *Proposer[C, R]) configure(name string, list []Option) (options, error) {
	o, err := collectOptions(list)
	err = cmp.Or(checkName(name), err, tableerr.FromFault(guard.Call(func() (err error) {
		if p.commands, err = codec.For[C](o.codec); err != nil {
			return fmt.Errorf("the commands: %w", err)
		}
		p.clarifier = p.commands.Clarifier(protocol.MaxValueBytes)
		if p.results, err = codec.For[R](nil); err != nil {
			return fmt.Errorf("the results: %w", err)
		}
		return nil
	})))
	if err != nil {
		return o, fmt.Errorf("statemachine: %q: %w", name, err)
	}
	return o, nil
}

// Dial returns a Proposer for a state machine of the cluster that c is connected to. It does not use the network, and
// the result is usable until c is closed. The error reports an invalid name, option or type.
//
// The first call compares C with the cluster's record, and fails with replica.ErrTypeMismatch if they conflict. The
// client's role must allow it to write the command's key, in a table with the machine's name.
func Dial[C, R any](c *client.Client, name string, options ...Option) (*Proposer[C, R], error) {
	p := &Proposer[C, R]{}
	o, err := p.configure(name, options)
	if err != nil {
		return nil, err
	}
	p.raw = rawtable.ClientDB(c).RemoteTable(name, o.timeout, p.commands.CompatibleSender)
	return p, nil
}

// Propose applies a command to the machine of the key's partition, and returns the result of Apply. The key has at most
// 4 KiB, and may have a hash tag as in a table. The command and the result each have at most 1 MiB when encoded.
//
// Propose returns when the command is in the log of every in-sync replica, and the primary has applied it. It retries
// through a failover, and the command still takes effect once. It gives up when ctx is done, or after the time of
// WithTimeout if ctx has no deadline. The errors are those of package replica:
//
//   - ErrUnavailable means that the command has no effect. It may come with ErrOverloaded if Apply is too slow, or with
//     ErrStopped if the machine has stopped on all replicas.
//   - ErrFull means that a disk is full. It comes with ErrUnavailable or ErrUnknown. See WithFreesSpace.
//   - ErrUnknown means that the command may take effect, now or later. See WithIdempotencyKey.
//   - ErrAlreadyApplied means that it has taken effect, and that its result is gone or cannot be encoded.
//   - ErrTypeMismatch and ErrUnknownTable mean that the primary runs a build without this command or this machine.
func (p *Proposer[C, R]) Propose(ctx context.Context, key string, command C, options ...ProposeOption) (R, error) {
	o := rawtable.WriteOptions{Codec: p.commands, Clarifier: p.clarifier}
	if len(options) > 0 {
		o = collectProposeOptions(o, options)
	}
	var result, zero R
	encode := func() ([]byte, error) { return p.commands.Encode(command) }
	decode := func(encoded []byte) (err error) {
		result, err = p.results.Decode(encoded)
		return err
	}
	if err := p.raw.Propose(ctx, key, o, encode, decode); err != nil {
		return zero, err
	}
	return result, nil
}

func collectProposeOptions(o rawtable.WriteOptions, options []ProposeOption) rawtable.WriteOptions {
	for _, option := range options {
		if option.apply != nil {
			option.apply(&o)
		}
	}
	return o
}

// Upgrade raises the machine's version to the one that this build declares with [WithVersion]. From then on, an older
// build refuses the state. Upgrade does nothing if the machine has that version, so every node may call it.
//
// Each command and read that starts after Upgrade has returned sees the new version. Upgrade does not wait for Migrate,
// but those calls do. They fail with replica.ErrUnavailable if it takes longer than their timeout.
//
// The error is clusterkit.ErrConflict if a node does not support the version, even one that is down, if a disk has no
// room to copy a partition, or if the machine has a higher version. See replica.Admin.AlterTable for the others.
func (s *Set[M, C, R]) Upgrade(ctx context.Context) error {
	if err := s.raw.Err(); err != nil {
		return err
	}
	return replica.AdminOf(s.node).AlterTable(ctx, s.raw.Name(), replica.TableChange{Version: &s.version})
}

// KeyIn returns a key that belongs to a partition, for a command or a read that concerns that one partition. A job of
// RunOnPrimary can use it to delete old rows, for example. The key is a small decimal number, and stays in that
// partition through all splits. KeyIn tries about 256 keys, or as many as the cluster has buckets.
//
// To read all partitions, use [Query.AskAll]. A loop over KeyIn misses half of the keys during a split.
//
// The error is clusterkit.ErrNotReady until the node has joined, and replica.ErrInvalid for an unknown partition.
func (s *Set[M, C, R]) KeyIn(partition int) (string, error) {
	if err := s.raw.Err(); err != nil {
		return "", err
	}
	t := attach.Of(s.node).Topology()
	hash, err := ring.ParseHash(t.Hash)
	if err != nil || len(t.Partitions) == 0 {
		return "", clusterkit.ErrNotReady
	}
	if partition < 0 || partition >= len(t.Partitions) {
		return "", fmt.Errorf("%w: partition %d: use 0 to %d", replica.ErrInvalid, partition, len(t.Partitions)-1)
	}
	// The bucket with the partition's number never leaves it.
	buckets, err := ring.NewLocator(hash, t.Buckets)
	if err != nil {
		return "", err
	}
	for n := 0; ; n++ {
		if key := strconv.Itoa(n); buckets.Locate(key) == partition {
			return key, nil
		}
	}
}

// Read calls read once with the machine of the key's partition, and returns its error. The machine has every command
// that was acknowledged before the call, so the read is linearizable. Prefer a [Query], which works on any node.
//
// Only the key's owner can read. Call Read in a handler of workload.Route, with workload.WithHashTags if
// keys have tags. On another node the error is a *clusterkit.NotPrimaryError. Read waits for a machine that is catching
// up, and otherwise fails with replica.ErrUnavailable, as Propose does.
//
// read runs on the calling goroutine, and concurrently with other reads. It must not change the machine, keep it, or
// call Propose or Read. The partition's commands wait for it, unless the machine has WithConcurrentReads. A panic
// becomes replica.ErrPanicked. Neither that nor an error or a delay of read stops the machine.
func (s *Set[M, C, R]) Read(ctx context.Context, key string, read func(M) error) error {
	if err := cmp.Or(s.raw.Err(), policy.Authorize(ctx, protocol.OpGet, s.raw.Key(key))); err != nil {
		return err
	}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.raw.Timeout())
		defer cancel()
	}
	for {
		start := time.Now()
		view, err := s.catchUp(ctx, key)
		if err == nil {
			var readErr error
			err = view.Use(ctx, func(opened machine.Instance) {
				readErr = guard.Call(func() error { return read(opened.(*instance[M, C, R]).machine) })
			})
			if err == nil {
				hashed, _ := ring.HashTag(key)
				s.node.ReportLoad(hashed, 1) // A read sends no request that the service could count.
				attach.Of(s.node).Meter().Observe(time.Since(start), 0)
				return tableerr.FromFault(readErr)
			}
		}
		if !errors.Is(err, machine.ErrChanged) {
			return err
		}
		if ctx.Err() != nil {
			return tableerr.Outcome(false, tableerr.Cause(ctx))
		}
	}
}

// catchUp returns the local machine of a key, if this node was its owner while the machine caught up.
func (s *Set[M, C, R]) catchUp(ctx context.Context, key string) (view machine.View, err error) {
	hashed, _ := ring.HashTag(key)
	err = s.node.Read(ctx, hashed, func(p *clusterkit.Partition) (err error) {
		machines := s.service.Machines()
		if machines == nil {
			return clusterkit.ErrNotReady
		}
		view, err = machines.CatchUp(ctx, s.raw.Name(), p.Index, p.Epoch)
		return err
	})
	return view, err
}

// instance adapts a Machine to encoded values. It implements machine.Instance.
type instance[M Machine[C, R], C, R any] struct {
	*Proposer[C, R]
	machine M
}

func (i *instance[M, C, R]) Applied() (uint64, error)         { return i.machine.Applied() }
func (i *instance[M, C, R]) Snapshot() func(dir string) error { return i.machine.Snapshot() }
func (i *instance[M, C, R]) Close() error                     { return i.machine.Close() }
func (i *instance[M, C, R]) Sync() error                      { return any(i.machine).(Syncer).Sync() }
func (i *instance[M, C, R]) Checksum() (uint64, error) {
	return any(i.machine).(Checksummer).Checksum()
}

func (i *instance[M, C, R]) Prune(keep func(key string) bool) error {
	return any(i.machine).(Pruner).Prune(keep)
}

func (i *instance[M, C, R]) Migrate(version int) error {
	return any(i.machine).(Migrator).Migrate(version)
}

func (i *instance[M, C, R]) Batch(apply func() error) error {
	if batcher, ok := any(i.machine).(Batcher); ok {
		return batcher.Batch(apply)
	}
	return apply()
}

func (i *instance[M, C, R]) Apply(command format.Command) (machine.Result, error) {
	value, err := i.commands.DecodeAll(command.Value)
	if err != nil {
		return machine.Result{}, fmt.Errorf("%w: %w", machine.ErrUndecodable, err)
	}
	result, err := i.machine.Apply(Command[C]{
		Index: command.Index, Time: time.Unix(0, int64(command.Time)).UTC(), Version: command.Version,
		Key: string(command.Key), Value: value,
	})
	if err != nil {
		return machine.Result{}, err
	}
	encoded, err := i.results.Encode(result)
	if err := cmp.Or(err, tableerr.CheckSize("result", encoded)); err != nil {
		return machine.Result{Problem: err.Error()}, nil
	}
	hash := uint32(i.results.ContentHash(encoded)) //#nosec G115 -- any 32 bits of a hash do
	return machine.Result{Value: encoded, Hash: hash}, nil
}
