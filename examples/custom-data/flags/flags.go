// Package flags keeps feature flags in a cluster's replicated metadata. Every
// node has all flags in memory, so evaluating a flag needs no network request:
//
//	flags := flags.New(ck)
//	if flags.On("new-checkout", user) { … }
//
// Any node can change a flag. The other nodes normally see the change within milliseconds.
package flags

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Prefix is the key prefix of flags in the replicated metadata.
const Prefix = "flags/"

const (
	maxName  = 64
	maxUsers = 1000
	// buckets is the number of groups that users are hashed into: one per percent.
	buckets = 100
)

// Flag defines the users for whom a feature is on.
type Flag struct {
	// Enabled is the main switch. If it is false, the flag is off for all users.
	Enabled bool `json:"enabled"`
	// Percent is the share of users who get the feature, from 0 to 100.
	// Raising it never turns the feature off for a user.
	Percent int `json:"percent"`
	// Users lists up to 1,000 users who get the feature regardless of Percent.
	Users []string `json:"users,omitempty"`
	// Note is a free-form description. It does not affect evaluation.
	Note string `json:"note,omitempty"`
}

// Record is a stored flag with its name and version.
type Record struct {
	Name string `json:"name"`
	// Version increases with every write to the flag. See Flags.CompareAndPut.
	Version uint64 `json:"version"`
	Flag
}

// For reports whether the flag with the given name is on for a user, and why.
// The result is deterministic, so all nodes agree.
func (f *Flag) For(name, user string) (on bool, why string) {
	if !f.Enabled {
		return false, "the flag is switched off"
	}
	if slices.Contains(f.Users, user) {
		return true, "the user is listed"
	}
	b := bucket(name, user)
	if b < f.Percent {
		return true, fmt.Sprintf("the user is in bucket %d of %d, and %d%% are on", b, buckets, f.Percent)
	}
	return false, fmt.Sprintf("the user is in bucket %d of %d, and only %d%% are on", b, buckets, f.Percent)
}

// bucket hashes a user into a bucket. The hash includes the flag's name, so that
// each rollout starts with different users.
func bucket(name, user string) int {
	return int(ring.XXHash64.Sum(name+"\x00"+user) % buckets)
}

// Validate checks a flag and its name; the error names the field.
func (f *Flag) Validate(name string) error {
	switch {
	case !ValidName(name):
		return fmt.Errorf("name %.80q: use 1 to %d of a-z 0-9 . _ -", name, maxName)
	case f.Percent < 0 || f.Percent > 100:
		return fmt.Errorf("percent %d: use 0 to 100", f.Percent)
	case len(f.Users) > maxUsers:
		return fmt.Errorf("users has %d entries, limit %d: use percent for larger groups", len(f.Users), maxUsers)
	}
	return nil
}

// ValidName reports whether name is valid for a flag or a sequence: 1 to 64 of a-z 0-9 . _ -.
func ValidName(name string) bool {
	return name != "" && len(name) <= maxName && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") == ""
}

// Cluster is the part of *clusterkit.ClusterKit that this package uses.
type Cluster interface {
	Snapshot() *clusterkit.Topology
	SetCustomData(ctx context.Context, key string, value []byte) error
	CompareAndSetCustomData(ctx context.Context, key string, version uint64, value []byte) error
	DeleteCustomData(ctx context.Context, key string) error
}

var _ Cluster = (*clusterkit.ClusterKit)(nil)

// Flags reads and writes a cluster's flags through one node. It is safe for concurrent use.
type Flags struct{ cluster Cluster }

// New returns the flags of the cluster that the node belongs to.
func New(c Cluster) *Flags { return &Flags{cluster: c} }

// On reports whether the flag is on for a user. A flag that does not exist is off.
// On reads this node's memory and takes no lock.
func (f *Flags) On(name, user string) bool {
	r, err := f.Get(name)
	if err != nil {
		return false
	}
	on, _ := r.For(name, user)
	return on
}

// ErrNotFound reports that the flag does not exist.
var ErrNotFound = errors.New("flags: flag not found")

// Get returns a flag. It returns ErrNotFound if the flag does not exist, and another error if
// the stored value is not a valid flag.
func (f *Flags) Get(name string) (Record, error) {
	d := f.cluster.Snapshot().Datum(Prefix + name)
	if d == nil {
		return Record{}, fmt.Errorf("%w: %.80q", ErrNotFound, name)
	}
	return Decode(d.Key, d.Value, d.Version)
}

// All returns the flags in order of their names.
func (f *Flags) All() ([]Record, error) {
	all := []Record{}
	for _, d := range f.cluster.Snapshot().Data {
		if !strings.HasPrefix(d.Key, Prefix) {
			continue
		}
		r, err := Decode(d.Key, d.Value, d.Version)
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}

// Decode decodes a flag from an entry of the replicated metadata.
func Decode(key string, value []byte, version uint64) (Record, error) {
	r := Record{Name: strings.TrimPrefix(key, Prefix), Version: version}
	d := json.NewDecoder(bytes.NewReader(value))
	if err := d.Decode(&r.Flag); err != nil {
		return Record{}, fmt.Errorf("flags: %s is not a valid flag: %w: delete or overwrite it", key, err)
	}
	return r, nil
}

// Put creates or overwrites a flag. It returns after the write is committed and visible on
// this node. See ClusterKit.SetCustomData for the errors.
func (f *Flags) Put(ctx context.Context, name string, flag Flag) error {
	value, err := encode(name, flag)
	if err != nil {
		return err
	}
	return f.cluster.SetCustomData(ctx, Prefix+name, value)
}

// CompareAndPut is like Put, but writes only if the flag currently has the given version.
// Version 0 means that the flag must not exist. If the versions differ, CompareAndPut changes
// nothing and returns clusterkit.ErrConflict.
func (f *Flags) CompareAndPut(ctx context.Context, name string, version uint64, flag Flag) error {
	value, err := encode(name, flag)
	if err != nil {
		return err
	}
	return f.cluster.CompareAndSetCustomData(ctx, Prefix+name, version, value)
}

func encode(name string, flag Flag) ([]byte, error) {
	if err := flag.Validate(name); err != nil {
		return nil, fmt.Errorf("%w: %w", clusterkit.ErrInvalid, err)
	}
	return json.Marshal(flag)
}

// Delete removes a flag. Deleting a flag that does not exist is not an error.
func (f *Flags) Delete(ctx context.Context, name string) error {
	return f.cluster.DeleteCustomData(ctx, Prefix+name)
}
