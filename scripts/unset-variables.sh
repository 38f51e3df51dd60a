# shellcheck shell=bash
# A script sources this file before it starts a node or the CLI. The user's shell may have the variables of a real
# cluster, such as CLUSTER_SECRET_FILE or JOIN_ADDR, and a test cluster must neither use its secret nor join it.

# shellcheck disable=SC2046 # Each word is a name.
unset -v $(grep -v '^#' "$(dirname "${BASH_SOURCE[0]}")/../internal/lab/cluster/variables.txt")
