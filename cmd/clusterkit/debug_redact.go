package main

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
)

// This file decides what the archive of debug may hold. It lists what is allowed, so whatever a node of a later
// release adds stays out until someone has judged it.

// withheld replaces what the archive must not hold.
const withheld = "(withheld)"

var (
	// publicFields are the JSON fields that may hold more than a number or a boolean. Their texts are names, addresses
	// and words of ClusterKit. Never add services, error, problem, problem_lines, detail, note or key.
	publicFields = wordSet(`
		cluster config hash_config partition_map partitions partition_states nodes primaries replicas move moves
		position pins singletons problems subject load busiest_partitions partition_rates limit tables copies
		unreachable failovers build checks consensus hooks lease rebalance pause replicas_in_error
		workloads local requests incident unfinished no_tables store

		id name cluster_id cluster_name node node_id uuid zone leader_id voters non_voters partition machine from to
		primary primary_node replica_nodes learner_nodes out_nodes lagging_nodes old_primary new_primary measured_by
		declared_by ip raft_addr gossip_addr leader_raft_addr

		status state kind severity suffrage marks down_reason pin stage reason cause trigger evidence origin bound text
		role conflicts warning algorithm encoding format codec balance_by balanced_by
		release version revision go platform at since started untested_pebble tested_pebble`)

	// publicProblems are the kinds of problems whose message and advice have only such texts. In contrast, "paused"
	// quotes a note, "uneven_load" a key, and "not_reporting" an error.
	publicProblems = wordSet(`
		no_quorum offline too_few_in_sync no_intact_replica node_down crash_loop suspended disconnected recovering
		under_replicated copy_failed falling_behind mismatch damaged rebuilding no_room low_space unfinished_restore
		undeclared job_failing hook_failing hook_slow job_waiting forwards_failing replication_failing writes_failed
		machine_stopped machine_blocked machine_save_failing machine_copy_failing machine_differs machine_undeclared
		machine_set_aside node_retired lagging only_forwards few_voters lease_growing placement slow storage_full
		leave_blocked untested_pebble topology_differs loopback_server`)

	// publicLabels are the labels of metrics that have only such texts.
	publicLabels = wordSet(`
		build cache cause check cluster_id code file go_version intent kind le may method name node of operation outcome
		partition port reason role route severity state suffrage table verdict version who`)

	// publicErrorCodes are the codes with which a node may refuse a request of debug.
	publicErrorCodes = wordSet(`unauthorized forbidden denied not_ready not_found wrong_cluster overloaded internal`)
)

func wordSet(words string) map[string]bool {
	set := make(map[string]bool)
	for word := range strings.FieldsSeq(words) {
		set[word] = true
	}
	return set
}

var partitionIDPattern = regexp.MustCompile(`^partition-\d+$`)

// redactJSON replaces the fields of a decoded document that are not known to be public.
func redactJSON(value any) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			redactJSON(element)
		}
	case map[string]any:
		for name, field := range value {
			if isPublicField(value, name) {
				redactJSON(field)
			} else {
				value[name] = withheld
			}
		}
	}
}

func isPublicField(object map[string]any, name string) bool {
	switch object[name].(type) {
	case nil, bool, json.Number:
		return true
	}
	if name == "message" || name == "advice" {
		kind, _ := object["kind"].(string)
		return publicProblems[kind]
	}
	return publicFields[name] || partitionIDPattern.MatchString(name)
}

var (
	ownMetricLine = regexp.MustCompile(`^(# HELP |# TYPE )?clusterkit_`)
	metricLabel   = regexp.MustCompile(`\w+="(\\.|[^"\\])*"`)
)

// redactMetrics keeps the metrics of ClusterKit, and replaces the labels that are not known to be public. An
// application that serves the API from its own server may answer /metrics itself.
func redactMetrics(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		if ownMetricLine.MatchString(line) {
			out.WriteString(metricLabel.ReplaceAllStringFunc(line, redactLabel))
		}
	}
	return out.String()
}

func redactLabel(label string) string {
	if name, _, _ := strings.Cut(label, "="); !publicLabels[name] {
		return name + `="` + withheld + `"`
	}
	return label
}

// redactError says why a request has failed, without the error's text. That of Security.Authorize may quote the token.
func redactError(err error) string {
	apiErr, isRefusal := errors.AsType[*adminclient.Error](err)
	_, isUnreachable := errors.AsType[*adminclient.UnreachableError](err)
	switch {
	case isRefusal && publicErrorCodes[apiErr.Code]:
		return apiErr.Code
	case isRefusal:
		return "refused"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	case isUnreachable:
		return "unreachable"
	case errors.Is(err, clientauth.ErrPlaintext):
		return "token_needs_https"
	case errors.Is(err, errOtherNode):
		return "other_node"
	}
	return "invalid_response"
}
