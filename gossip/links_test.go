package gossip

import (
	"context"
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

func TestClassifyClose(t *testing.T) {
	t.Parallel()
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	read := func(err error) error { return &net.OpError{Op: "read", Err: os.NewSyscallError("read", err)} }
	for _, tc := range []struct {
		ctx  context.Context
		read string
		err  error
		want closeReason
	}{
		{t.Context(), "", io.EOF, closedByEOF},
		{t.Context(), "", io.ErrUnexpectedEOF, closedByEOF}, // under TLS
		{t.Context(), "", read(netutil.ErrReset), closedInconclusive},
		{t.Context(), "", read(syscall.ETIMEDOUT), closedInconclusive},
		{t.Context(), "", read(syscall.EHOSTUNREACH), closedInconclusive},
		{t.Context(), "", net.ErrClosed, closedInconclusive},
		{t.Context(), string(leaveByte), nil, closedByLeave},
		{t.Context(), "?", nil, closedInconclusive},
		{canceled, "", io.EOF, closedInconclusive},
		{canceled, "", read(netutil.ErrReset), closedInconclusive},
	} {
		if got := classifyClose(tc.ctx, []byte(tc.read), tc.err); got != tc.want {
			t.Errorf("classifyClose(%q, %v) = %d, want %d", tc.read, tc.err, got, tc.want)
		}
	}
}
