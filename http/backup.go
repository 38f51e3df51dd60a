package http

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// BackupService exports and imports the application data that the nodes store, for backup and restore.
type BackupService interface {
	// Export returns the chunk that starts at the cursor from. The first chunk has the cursor "".
	Export(ctx context.Context, from string) (BackupChunk, error)
	// Import restores one chunk.
	Import(context.Context, BackupChunk) error
}

// BackupChunk is one chunk of a backup.
type BackupChunk struct {
	// Store is topology.TableStore, or "" if the program has no tables.
	Store string `json:"store"`
	// Data is in a format that the store defines.
	Data json.RawMessage `json:"data,omitempty"`
	// Next is the cursor of the next chunk, or "" if this chunk is the last.
	Next string `json:"next,omitempty"`
	// Revision bounds the fencing tokens that the cluster has issued, even if it has no tables.
	Revision uint64 `json:"revision,omitempty"`
	// OmitsOwnStore reports that the program of a node has a store of its own, which no chunk includes.
	OmitsOwnStore bool `json:"omits_own_store,omitempty"`
}

// maxBackupChunkBytes limits the request body of the export and import endpoints.
const maxBackupChunkBytes = 8 << 20

// importTimeout replaces the server's WriteTimeout for an import, which can write to thousands of partitions.
const importTimeout = 5 * time.Minute

// exportBackup serves POST /backup/export. It uses POST because a cursor can contain a whole key,
// which may be too long for a URL. Each request counts as one chunk toward the client's byte limit.
func (h *Handler) exportBackup(w http.ResponseWriter, r *http.Request) error {
	release, err := reserveBytes(access.FromContext(r.Context()), maxBackupChunkBytes)
	if err != nil {
		return err
	}
	defer release()
	var in struct {
		From string `json:"from"`
	}
	if err := decodeJSON(w, r, &in, maxBackupChunkBytes); err != nil {
		return err
	}
	chunk, err := h.node.Export(r.Context(), in.From)
	if err != nil {
		return err
	}
	t, err := h.bootstrappedTopology()
	if err != nil {
		return err
	}
	chunk.OmitsOwnStore = slices.ContainsFunc(t.Nodes, func(n *topology.Node) bool { return n.HasOwnStore() })
	chunk.Revision, _ = fsm.FirstUnusedRevision(t)
	body, err := encodeChunk(chunk)
	if err != nil {
		return err
	}
	body = append(body, '\n')
	if len(body) > maxBackupChunkBytes {
		return codeInternal.errorf("a chunk of store %q has %d bytes, and a restore accepts %d: export smaller chunks",
			chunk.Store, len(body), maxBackupChunkBytes)
	}
	w.Header().Set("Cache-Control", "no-store")
	writeBody(w, http.StatusOK, "application/json", body)
	return nil
}

// encodeChunk returns the JSON form of a chunk. It does not validate the data of the tables, because encoding/json
// has produced it. That would take longer than reading the keys.
func encodeChunk(chunk BackupChunk) ([]byte, error) {
	if len(chunk.Data) == 0 {
		return json.Marshal(chunk)
	}
	data := chunk.Data
	chunk.Data = nil
	envelope, err := json.Marshal(chunk)
	return fmt.Appendf(bytes.TrimSuffix(envelope, []byte("}")), `,"data":%s}`, data), err
}

// beginRestore serves POST /backup/begin. It raises the fencing tokens, and applies those settings of a backup that
// suit this cluster. It responds with the settings that are then in effect.
func (h *Handler) beginRestore(w http.ResponseWriter, r *http.Request) error {
	var in struct {
		Settings api.SettingsDocument `json:"settings"`
		Revision uint64               `json:"revision"`
	}
	if err := decodeJSON(w, r, &in, maxJSON); err != nil {
		return err
	}
	settings := in.Settings.Settings()
	if err := settings.Validate(); err != nil {
		return codeInvalidParam.errorf("%v", err)
	}
	t, err := h.bootstrappedTopology()
	if err != nil {
		return err
	}
	raise := fsm.RaiseTokens{Revision: in.Revision}
	if err := h.node.Operate(r.Context(), raise, fsm.RestoreSettings(t, settings)); err != nil {
		return err
	}
	t = h.node.Topology()
	return writeOK(w, map[string]any{"version": t.Version, "settings": api.NewSettingsDocument(t.EffectiveSettings())})
}

// importBackup serves POST /backup. Each request counts as one chunk toward the client's byte limit.
func (h *Handler) importBackup(w http.ResponseWriter, r *http.Request) error {
	release, err := reserveBytes(access.FromContext(r.Context()), maxBackupChunkBytes)
	if err != nil {
		return err
	}
	defer release()
	var chunk BackupChunk
	if err := decodeJSON(w, r, &chunk, maxBackupChunkBytes); err != nil {
		return err
	}
	// The error only means that the ResponseWriter has no deadline.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(importTimeout))
	return h.writeOperationResult(w, h.node.Import(r.Context(), chunk))
}
