package peer

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
)

// recallKind is the kind of a stream that carries a recall. The port consumes these streams itself.
const recallKind Kind = 'M'

// otherClusterBacklog is how many calls from other clusters may wait for their receiver.
const otherClusterBacklog = 64

// errOwnRecall ends a recall from the port's own cluster. The node is back, so the recall needs no action.
var errOwnRecall = errors.New("a recall from this node's own cluster")

// ClusterTag identifies a cluster. It is derived from the ClusterID.
type ClusterTag = [tagBytes]byte

// MemberTag identifies a node by the names in its options. Unlike a UUID, it survives the loss of DataDir.
type MemberTag [tagBytes]byte

// NewMemberTag returns the tag of the node with the given NodeID in the cluster with the given name.
func NewMemberTag(clusterName, nodeID string) MemberTag {
	sum := sha256.Sum256([]byte("clusterkit member\x00" + clusterName + "\x00" + nodeID))
	return MemberTag(sum[:tagBytes])
}

// OtherClusterCall describes a stream that the port has rejected because it came from another cluster.
type OtherClusterCall struct {
	// From is the remote address of the stream.
	From string
	// Cluster is the cluster of the caller.
	Cluster ClusterTag
	// Recalled is the node that the caller expects at this address. It is zero unless the call is a recall.
	Recalled MemberTag
}

// IsRecall reports whether the caller has said which node it expects.
func (c OtherClusterCall) IsRecall() bool { return c.Recalled != MemberTag{} }

// otherClusterError is the result of a handshake with another cluster.
type otherClusterError struct{ call OtherClusterCall }

func (otherClusterError) Error() string {
	return "the caller belongs to another cluster: if one of its nodes had this address and will not return, " +
		`run "clusterkit remove NODE --force" in that cluster`
}

// OtherClusterCalls returns a channel that receives the calls from other clusters.
// The port drops calls while the channel's buffer is full.
func (p *Port) OtherClusterCalls() <-chan OtherClusterCall { return p.otherClusterCalls }

// Recall tells the process at addr which node this cluster expects there. If that process belongs to another
// cluster, it receives the recall from OtherClusterCalls. Recall returns when the process has closed the
// stream, or when ctx is done.
func (p *Port) Recall(ctx context.Context, addr string, member MemberTag) error {
	conn, err := p.Dial(ctx, recallKind, addr)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(expiredDeadline) })()
	if _, err := conn.Write(member[:]); err != nil {
		return err
	}
	// Let the receiver close first, so that a reset cannot discard the tag.
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}
