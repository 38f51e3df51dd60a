//go:build !linux

package kubernetes

import "context"

// pause waits until ctx ends. Pods run only on Linux, so there are no orphans to reap.
func pause(ctx context.Context) { <-ctx.Done() }
