package kubernetes

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// pause holds the namespaces of a pod and reaps its orphans until ctx ends.
func pause(ctx context.Context) {
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	for {
		select {
		case <-ctx.Done():
			return
		case <-exits:
		}
		for pid := 1; pid > 0; {
			pid, _ = syscall.Wait4(-1, nil, syscall.WNOHANG, nil) // fails if there is no child
		}
	}
}
