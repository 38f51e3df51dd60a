package http

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// A backup also has the settings, the custom data and the fencing tokens, so a cluster without tables has backups too.
// This file has that part. Packages replica and store serve the endpoints that carry data.

// StoreEndpoints serve POST /backup/store/export and POST /backup/store, and fill JoinInfo.Database.
type StoreEndpoints struct {
	Export, Restore ServeFunc
	Database        func() string
}

// ServeStore makes the handler serve the backups of package store. It may be called while the handler serves.
func (h *Handler) ServeStore(endpoints StoreEndpoints) { h.store.Store(&endpoints) }

func (h *Handler) withStore(choose func(*StoreEndpoints) ServeFunc) ServeFunc {
	return func(w http.ResponseWriter, r *http.Request) error {
		if endpoints := h.store.Load(); endpoints != nil {
			return choose(endpoints)(w, r)
		}
		return codeNotFound.errorf("node %s has no store: ask a node whose program calls store.New", h.node.ID())
	}
}

// BackupHeader is what each chunk of a backup says about its cluster.
type BackupHeader struct {
	// Store is topology.TableStore, or "" if the program has no tables.
	Store string `json:"store"`
	// Version is the version of the node's topology. A client passes it on in api.MinVersionHeader.
	Version uint64 `json:"version,omitempty"`
	// Revision bounds the fencing tokens that the cluster has issued, even if it has no tables.
	Revision uint64 `json:"revision,omitempty"`
	// OmitsOwnStore reports that the program of a node has a store of its own, which no chunk includes.
	OmitsOwnStore bool `json:"omits_own_store,omitempty"`
}

// CheckBackupSource returns an error unless this node may export the chunk at cursor, which is "" for the first one.
// It is topology.ErrInvalid on a node that may lack a store, and has the code no_leader if a backup would begin without
// a quorum. Later chunks may wait for an election instead, so that a long backup survives it.
func (h *Handler) CheckBackupSource(cursor string) error {
	if h.config.ForwardOnly { // Its program need not declare every store, so the backup could lack some.
		return fmt.Errorf("%w: node %s has ForwardOnly: back up through a node that owns partitions",
			topology.ErrInvalid, h.node.ID())
	}
	t := h.node.Topology()
	self := t.Node(h.node.ID())
	if self != nil && !self.HasOwnStore() && slices.ContainsFunc(t.Nodes, isActiveWithOwnStore) {
		return fmt.Errorf("%w: node %s lacks the store that other nodes have: back up through one of those",
			topology.ErrInvalid, h.node.ID())
	}
	if cursor == "" && !h.hasLease() {
		return codeNoLeader.errorf("node %s reaches no quorum, so it may not know all tables and custom data: "+
			"back up through another node, or once the quorum is back", h.node.ID())
	}
	return nil
}

func isActiveWithOwnStore(n *topology.Node) bool {
	return n.State == topology.NodeActive && n.HasOwnStore()
}

// BackupHeader returns the header for a chunk of a store that has just been read. It fails without a topology.
func (h *Handler) BackupHeader(store string) (BackupHeader, error) {
	t, err := h.BootstrappedTopology()
	if err != nil {
		return BackupHeader{}, err
	}
	header := BackupHeader{
		Store: store, Version: t.Version, OmitsOwnStore: slices.ContainsFunc(t.Nodes, (*topology.Node).HasOwnStore),
	}
	header.Revision, _ = fsm.FirstUnusedRevision(t)
	return header, nil
}

// checkMinVersion rejects a request whose api.MinVersionHeader is ahead of this node's topology.
func (h *Handler) checkMinVersion(r *http.Request) error {
	text := r.Header.Get(api.MinVersionHeader)
	if text == "" {
		return nil
	}
	want, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return codeInvalidParam.errorf("%s is %.30q: send a topology version", api.MinVersionHeader, text)
	}
	if h.node.Topology().Version < want {
		return codeNotReady.errorf("this node has not applied topology version %d: ask another node", want)
	}
	return nil
}

// beginRestore serves POST /backup/begin. It raises the fencing tokens, and applies those settings of a backup that
// suit this cluster. It responds with the settings that are then in effect.
func (h *Handler) beginRestore(w http.ResponseWriter, r *http.Request) error {
	var in struct {
		Settings api.SettingsDocument `json:"settings"`
		Revision uint64               `json:"revision"`
	}
	if err := DecodeJSON(w, r, &in, MaxJSON); err != nil {
		return err
	}
	settings := in.Settings.Settings()
	if err := settings.Validate(); err != nil {
		return codeInvalidParam.errorf("%v", err)
	}
	t, err := h.BootstrappedTopology()
	if err != nil {
		return err
	}
	raise := fsm.RaiseTokens{Revision: in.Revision}
	if err := h.node.Operate(r.Context(), raise, fsm.RestoreSettings(t, settings)); err != nil {
		return err
	}
	t = h.node.Topology()
	return WriteOK(w, map[string]any{"version": t.Version, "settings": api.NewSettingsDocument(t.EffectiveSettings())})
}
