package disk

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/version"
	"pgregory.net/rapid"
)

func TestChecksum_DetectsEveryBitFlip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		entry := &raft.Log{
			Index: rapid.Uint64().Draw(t, "index"), Term: rapid.Uint64().Draw(t, "term"),
			Type: raft.LogType(rapid.IntRange(0, 5).Draw(t, "type")),
			Data: rapid.SliceOf(rapid.Byte()).Draw(t, "data"),
		}
		entry.Extensions = rapid.SliceOf(rapid.Byte()).Draw(t, "extensions")
		originalExtensions := bytes.Clone(entry.Extensions)
		stored := appendChecksum(entry)
		if !bytes.Equal(entry.Extensions, originalExtensions) {
			t.Fatal("appendChecksum modified its argument")
		}
		intact := *stored
		if err := stripChecksum(entry.Index, &intact); err != nil ||
			!bytes.Equal(intact.Extensions, originalExtensions) {
			t.Fatalf("before the corruption: %v, extensions %x, want %x", err, intact.Extensions, originalExtensions)
		}
		corrupted := *stored
		corrupted.Data, corrupted.Extensions = bytes.Clone(stored.Data), bytes.Clone(stored.Extensions)
		bit := byte(1) << rapid.IntRange(0, 7).Draw(t, "bit")
		// A negative position selects a header field. The others select a byte of the data or the extensions.
		const indexField, termField, typeField = -3, -2, -1
		i := rapid.IntRange(indexField, len(corrupted.Data)+len(corrupted.Extensions)-1).Draw(t, "where")
		switch {
		case i == indexField:
			corrupted.Index ^= uint64(bit)
		case i == termField:
			corrupted.Term ^= uint64(bit)
		case i == typeField:
			corrupted.Type ^= raft.LogType(bit)
		case i < len(corrupted.Data):
			corrupted.Data[i] ^= bit
		default:
			corrupted.Extensions[i-len(corrupted.Data)] ^= bit
		}
		if err := stripChecksum(entry.Index, &corrupted); err == nil {
			t.Fatal("the flipped bit was not detected")
		}
	})
}

// The write may fail on a full disk, and the old build must then still open the DataDir.
func TestStoreLog_KeepsVersion11UntilTheMigrationIsApplied(t *testing.T) {
	t.Parallel()
	id, err := ReadIdentity(t.TempDir(), "node-1")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = id.Close() }()
	setVersion := func(record *identityRecord) { record.ClusterVersion = version.MigratedCluster }
	if err := errors.Join(id.BeginRun(), id.update(setVersion)); err != nil {
		t.Fatal(err)
	}
	log, err := OpenLog(id, NewHealth(func(error) {}), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	for i, step := range []struct{ entry, want int }{{11, 11}, {13, 11}, {14, 14}} {
		err := log.StoreLog(&raft.Log{Index: uint64(i + 1), Term: 1, Data: []byte{byte(step.entry)}})
		if err != nil || id.ClusterVersion() != step.want {
			t.Errorf("after an entry of version %d: got %v and version %d, want %d",
				step.entry, err, id.ClusterVersion(), step.want)
		}
	}
}
