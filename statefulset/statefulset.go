// Package statefulset runs a node in a Kubernetes StatefulSet, so that scaling needs only a change of its replicas.
//
// SIGTERM does not tell a pod whether it will return, but its StatefulSet does. Suppose that five pods become three.
// The pods app-3 and app-4 get the signal, read the StatefulSet, and find that they are surplus. They copy their
// replicas to the other three, leave the cluster, and exit. In a rollout, the same pods would only restart.
//
// Call [Run] instead of ClusterKit.Run, and start from the manifests in deploy/kubernetes/statefulset. They provide:
//
//   - NODE_ID and POD_UID, from the pod's metadata.name and metadata.uid;
//   - a service account that may get the StatefulSet and pods, with a token that outlasts the grace period;
//   - a grace period of an hour, which limits a leave.
package statefulset

import (
	"context"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/pod"
)

// Run runs the node and the application's server until the process gets SIGTERM or SIGINT, or ctx is done. The server,
// the options and the errors are those of [clusterkit.ClusterKit.Run]. Do not call Start first.
//
// The node keeps serving while the pod asks the Kubernetes API what the signal means:
//
//   - If the StatefulSet still wants the pod, the node stops with its data. It first waits for up to 20 s until the
//     cluster can spare it, so that pods which are deleted together take turns.
//   - If the StatefulSet wants only other pods, the node leaves. It copies its replicas to the pods that stay, and Run
//     returns nil when the cluster has removed it.
//   - If the StatefulSet wants no pod or is being deleted, the node stops with its data, and copies nothing.
//   - If the API refuses or fails for 10 s, the node logs that and stops as in the first case.
//
// A leaving pod reads the StatefulSet twice a second, unless the API asks it to wait. If you scale up again, it cancels
// its leave, and keeps serving until the cluster can spare it. That may take as long as a leave, because all such pods
// must restart. With the default ShutdownTimeout, a pod that has never begun to leave returns within 50 s.
//
// A pod that has begun to leave gives up, and stops with its data, in three cases:
//
//   - The StatefulSet wants no pod.
//   - Only 40 s remain of its grace period. Partitions may then be offline until you scale up again.
//   - The API has refused it for 60 s, and no node is up that stays. "kubectl delete -k" has that effect, because it
//     deletes the service account too.
//
// Health reports a leave that cannot proceed. For example, an explicit MinInSyncReplicas of 2 keeps the second pod from
// leaving. Run logs a warning at its start if it cannot read the StatefulSet, or if that does not exist.
//
// If the StatefulSet grows again, a new pod gets the volume of a node that has left. Its node joins, and copies all its
// replicas again. A container that restarts within the old pod does not: Run returns ErrLeft, so that an operator's
// "clusterkit leave" lasts until the pod is deleted.
//
// Outside Kubernetes, every signal means a restart. Inside, the error is ErrInvalid if POD_UID is not set, or if
// Options.NodeID does not end with an ordinal.
func Run(
	ctx context.Context, node *clusterkit.ClusterKit, server *http.Server, options ...clusterkit.WorkloadOption,
) error {
	terminated, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	p, err := pod.New(node, pod.InCluster(), os.Getenv("POD_UID"))
	if err != nil {
		return err
	}
	return p.Run(terminated, server, options...)
}
