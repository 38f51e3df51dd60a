package api

import (
	"math"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// SettingsDocument is the JSON form of [topology.Settings]. Durations are in seconds, and an absent field is unset.
type SettingsDocument struct {
	HealAfter         float64 `json:"heal_after_seconds,omitempty"`
	CopyTimeout       float64 `json:"copy_timeout_seconds,omitempty"`
	NodeCopies        int     `json:"node_copies,omitempty"`
	ClusterCopies     int     `json:"cluster_copies,omitempty"`
	MaxVoters         int     `json:"max_voters,omitempty"`
	ReplicationFactor int     `json:"replication_factor,omitempty"`
	MinInSyncReplicas int     `json:"min_in_sync_replicas,omitempty"`
	BalanceBy         string  `json:"balance_by,omitempty"`
}

// NewSettingsDocument returns the JSON form of the settings.
func NewSettingsDocument(s topology.Settings) SettingsDocument {
	return SettingsDocument{
		HealAfter:         s.HealAfter.Seconds(),
		CopyTimeout:       s.CopyTimeout.Seconds(),
		NodeCopies:        s.NodeCopies,
		ClusterCopies:     s.ClusterCopies,
		MaxVoters:         s.MaxVoters,
		ReplicationFactor: s.ReplicationFactor,
		MinInSyncReplicas: s.MinInSyncReplicas,
		BalanceBy:         string(s.BalanceBy),
	}
}

// Settings is the inverse of NewSettingsDocument.
func (d SettingsDocument) Settings() topology.Settings {
	seconds := func(n float64) time.Duration {
		// The longest duration rounds up to a number that does not convert back.
		if n >= time.Duration(math.MaxInt64).Seconds() {
			return math.MaxInt64
		}
		return time.Duration(n * float64(time.Second))
	}
	return topology.Settings{
		HealAfter:         seconds(d.HealAfter),
		CopyTimeout:       seconds(d.CopyTimeout),
		NodeCopies:        d.NodeCopies,
		ClusterCopies:     d.ClusterCopies,
		MaxVoters:         d.MaxVoters,
		ReplicationFactor: d.ReplicationFactor,
		MinInSyncReplicas: d.MinInSyncReplicas,
		BalanceBy:         topology.BalanceBy(d.BalanceBy),
	}
}
