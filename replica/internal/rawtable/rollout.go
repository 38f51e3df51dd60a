package rawtable

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Writes during a rollout
//
// Suppose that a new build adds the field Frozen to an account. A Set of the old build would erase it. So while a
// member declares a field that the writer lacks, a Set runs like an Update: it reads the stored value, and keeps that
// field. At all other times it is blind, and reads nothing.
//
// The writer may not have heard of the new build yet. A blind write therefore carries the topology version by which
// it has decided, and the primary lets it conflict if a field has been added since. The writer then decides again.

// Type is the type of a table's values. codec.Typed implements it.
type Type interface {
	Format() topology.TableFormat
	Replace(stored, encoded []byte, members codec.Members) ([]byte, error)
}

// Description is the result of an OpDescribe. A node of release 0.1.0 sends only the format.
type Description struct {
	topology.TableFormat
	codec.Members
}

// Describe returns the description of a table with the recorded format.
func Describe(t *topology.Topology, table string, format topology.TableFormat) Description {
	isExact := t.ClusterVersion >= topology.FieldsVersion
	return Description{TableFormat: format, Members: codec.Members{Retired: t.RetiredFields(table), IsExact: isExact}}
}

// writePlan says how a table replaces values. It is immutable.
type writePlan struct {
	// version is that of the topology from which the plan derives.
	version uint64
	members codec.Members
	// merges means that a member declares a field that the table's type lacks.
	merges bool
}

// blindPlan is the plan of a table whose values have no fields.
var blindPlan = &writePlan{}

// SetType makes Set, SetMany and transactions keep the fields that other builds declare. Call it before them.
func (t *Table) SetType(values Type) {
	format := values.Format()
	kinds := slices.Collect(maps.Values(format.Kinds))
	isStruct := func(kind string) bool { return strings.HasPrefix(kind, "struct") }
	if format.Codec == codec.Protobuf.Name() || slices.ContainsFunc(kinds, isStruct) {
		t.values = values
	}
}

// plan returns a plan from at least the given topology version. It may ask the primary of the key name. Outside a
// rollout it costs one atomic load.
func (t *Table) plan(ctx context.Context, name string, minVersion uint64) (*writePlan, error) {
	if t.values == nil {
		return blindPlan, nil
	}
	plan := t.lastPlan.Load()
	if plan != nil && plan.version >= minVersion && plan.members.IsExact && !plan.merges {
		return plan, nil // The primary notices when it is outdated.
	}
	routes, err := t.router.Routes(ctx)
	if err != nil {
		return nil, err
	}
	if plan != nil && plan.version >= max(minVersion, routes.Version()) {
		return plan, nil
	}
	if t.db.Topology != nil {
		if local := t.db.Topology(); local.Version >= minVersion && local.Table(t.name) != nil {
			return t.adoptPlan(Describe(local, t.name, local.Table(t.name).Format), local.Version), nil
		}
	}
	response, err := t.Send(ctx, name, t.describeRequest())
	if err != nil {
		return nil, err
	}
	return t.adoptDescribed(&response, routes.Version())
}

// adoptDescribed is adoptPlan for the response to an OpDescribe. A node of release 0.1.0 reports no version, so the
// plan then gets the given one.
func (t *Table) adoptDescribed(response *protocol.Response, version uint64) (*writePlan, error) {
	var description Description
	if err := json.Unmarshal(response.Result, &description); err != nil {
		return nil, fmt.Errorf("replica: the description of table %q is invalid: %w", t.name, err)
	}
	return t.adoptPlan(description, cmp.Or(response.TopologyVersion, version)), nil
}

func (t *Table) adoptPlan(d Description, version uint64) *writePlan {
	missing := d.FieldsNotIn(t.values.Format(), d.Retired)
	d.HasOptional = codec.HasOptional(d.TableFormat, missing)
	plan := &writePlan{version: version, members: d.Members, merges: missing != nil}
	t.lastPlan.Store(plan)
	return plan
}

// replace applies a mutation. ctx must have a deadline, and the table must be verified.
func (t *Table) replace(ctx context.Context, mutation protocol.Mutation, options WriteOptions) error {
	if t.values == nil || mutation.Delete || options.condition == protocol.IfAbsent {
		_, err := t.sendMutation(ctx, mutation, options, 0)
		return err
	}
	for minVersion := uint64(0); ; {
		plan, err := t.plan(ctx, mutation.Key.Name, minVersion)
		if err != nil {
			return err
		}
		if plan.merges {
			return t.merge(ctx, mutation, options, plan.members)
		}
		response, err := t.sendMutation(ctx, mutation, options, plan.version)
		if response.Status != protocol.StatusConflict {
			return err
		}
		minVersion = max(response.TopologyVersion, plan.version+1)
	}
}

// merge is replace for a plan that merges. Its fingerprint is that of the blind write, which a repetition may be.
func (t *Table) merge(ctx context.Context, mutation protocol.Mutation, o WriteOptions, members codec.Members) error {
	// A repetition may ask for the revision, even if this call does not.
	update := combiner.Update{
		Key: mutation.Key, NeedsRevision: o.RevisionOut != nil || o.idempotencyKey != "",
		IdempotencyKey: o.idempotencyKey, Fingerprint: o.fingerprint("set", mutation.Value),
	}
	if err := t.authorizeRound(ctx, mutation.Key.Name); err != nil {
		return err
	}
	response, err := t.db.updates.Update(ctx, update, func(state *combiner.State) ([]byte, error) {
		if err := state.Check(o.condition, o.revision); err != nil {
			return nil, err
		}
		merged, err := t.keepFields(mutation, protocol.Record{Exists: state.Exists, Value: state.Value}, members)
		if err == nil {
			state.Set(merged, o.ttl)
		}
		return nil, err
	})
	if err == nil {
		o.setRevision(response.Revision)
	}
	return err
}

// keepFields returns the value of a mutation, with the fields of stored that only other builds declare.
func (t *Table) keepFields(mutation protocol.Mutation, stored protocol.Record, members codec.Members) ([]byte, error) {
	if !stored.Exists {
		return mutation.Value, nil
	}
	merged, err := t.values.Replace(stored.Value, mutation.Value, members)
	if err := cmp.Or(err, tableerr.CheckSize("value", merged)); err != nil {
		return nil, fmt.Errorf("replica: write key %q of table %q: %w", mutation.Key.Name, t.name, err)
	}
	return merged, nil
}

// replaceGroup returns the router.Batch.WriteGroup of a SetMany. It tries the keys of a partition together, and writes
// those one by one for which that has failed without an effect.
func (t *Table) replaceGroup(batch *router.Batch, o WriteOptions) router.WriteGroupFunc {
	return func(ctx context.Context, group []protocol.Mutation, send router.SendFunc) {
		switch plan, err := t.plan(ctx, group[0].Key.Name, 0); {
		case err != nil:
			for i := range group {
				batch.Fail(group[i].Key.Name, err)
			}
		case plan.merges:
			t.replaceEach(ctx, batch, t.mergeGroup(ctx, group, plan.members, send), o)
		default:
			for i := range group {
				group[i].MarkBlind(plan.version)
			}
			if refused := send(group); len(refused) > 0 {
				t.replaceEach(ctx, batch, refused, o)
			}
		}
	}
}

// mergeGroup reads the keys of a group, and sends the merged values on the condition that the keys are unchanged.
// It returns the mutations that remain to be done.
func (t *Table) mergeGroup(
	ctx context.Context, group []protocol.Mutation, members codec.Members, send router.SendFunc,
) (remaining []protocol.Mutation) {
	keys := make([]protocol.Key, len(group))
	indexes := make(map[string]int, len(group))
	merged := slices.Clone(group)
	for i := range group {
		keys[i], indexes[group[i].Key.Name] = group[i].Key, i
		merged[i].Condition = protocol.IfRevision
	}
	reads := router.NewBatch(t.router)
	reads.ReadKeys(ctx, keys, func(name string, stored *protocol.Record) {
		m := &merged[indexes[name]]
		value, err := t.keepFields(*m, *stored, members)
		if err != nil {
			reads.Fail(name, err)
		}
		m.Value, m.Revision = value, stored.Revision
	})
	if reads.Failed() > 0 {
		return group
	}
	for _, refused := range send(merged) {
		remaining = append(remaining, group[indexes[refused.Key.Name]])
	}
	return remaining
}

// concurrentMerges limits the keys of one partition that a SetMany merges at a time.
const concurrentMerges = 64

func (t *Table) replaceEach(ctx context.Context, batch *router.Batch, group []protocol.Mutation, o WriteOptions) {
	var writes errgroup.Group
	writes.SetLimit(concurrentMerges)
	for _, mutation := range group {
		writes.Go(func() error {
			if err := t.replace(ctx, mutation, o); err != nil {
				batch.Fail(mutation.Key.Name, err)
			}
			return nil
		})
	}
	_ = writes.Wait() // The batch has the errors.
}

// pendingMerge is how a transaction must merge a value before it commits.
type pendingMerge struct {
	table   *Table
	members codec.Members
}

// replace prepares a mutation of a key that the attempt has not read. In a rollout, mergeWrites completes it.
func (txn *Txn) replace(t *Table, mutation *protocol.Mutation) error {
	plan, err := t.plan(txn.ctx, mutation.Key.Name, txn.minVersion)
	if err != nil {
		return err
	}
	if !plan.merges {
		mutation.MarkBlind(plan.version)
		return nil
	}
	if txn.pendingMerges == nil {
		txn.pendingMerges = make(map[protocol.Key]pendingMerge)
	}
	txn.pendingMerges[mutation.Key] = pendingMerge{t, plan.members}
	return nil
}

// mergeWrites reads all keys that replace has left, and keeps their fields. An error fails the attempt.
func (txn *Txn) mergeWrites() {
	keys := slices.Collect(maps.Keys(txn.pendingMerges))
	for _, key := range keys {
		delete(txn.records, key) // It is the attempt's own write.
	}
	if txn.Load(keys...) != nil {
		return
	}
	for key, pending := range txn.pendingMerges {
		var err error
		mutation := txn.mutations[key]
		mutation.Value, err = pending.table.keepFields(mutation, txn.Loaded(key), pending.members)
		if txn.fail(err) != nil || txn.buffer(mutation) != nil {
			return
		}
	}
}
