package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// step is something that happens to a cluster under writes.
type step struct {
	what string
	do   func(context.Context, *lab) error
	pods int // that are ready after it
}

func kubectl(lines ...string) func(context.Context, *lab) error {
	return func(ctx context.Context, l *lab) error {
		for _, line := range lines {
			if _, err := l.kubectl(ctx, line); err != nil {
				return err
			}
		}
		return nil
	}
}

var steps = []step{
	{"every pod is updated in turn", kubectl(
		"rollout restart statefulset/kv", "rollout status statefulset/kv --timeout=3m"), 3},
	{"a pod is killed", kubectl("delete pod kv-1 --grace-period=0 --force"), 3},
	{"two pods are evicted at once: one may be", evictTwo, 3},
	{"two pods are deleted at once: one waits for the other", kubectl("delete pod kv-0 kv-2"), 3},
	{"a fourth pod comes", kubectl("scale statefulset/kv --replicas=4"), 4},
	{"and leaves", kubectl(
		"exec kv-0 -- /clusterkit leave kv-3 --addr=127.0.0.1:8080 --wait --timeout=2m",
		"scale statefulset/kv --replicas=3"), 3},
	{"all pods are killed at once", kubectl("delete pod -l app=kv --grace-period=0 --force"), 3},
}

// evictTwo asks for what kubectl drain and autoscalers ask: the budget allows one.
func evictTwo(ctx context.Context, l *lab) error {
	var got []int
	for _, pod := range []string{"kv-0", "kv-2"} {
		body := `{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"` + pod + `","namespace":"default"}}`
		status, _, err := l.names.ask(ctx, http.MethodPost, "/api/v1/namespaces/default/pods/"+pod+"/eviction", body)
		if err != nil {
			return err
		}
		got = append(got, status)
	}
	if got[0] != http.StatusCreated || got[1] != http.StatusTooManyRequests {
		return fmt.Errorf("the evictions were answered with %v, want one 201 and one 429", got)
	}
	return nil
}

// try has a cluster form, and everything happen to it.
func (l *lab) try(ctx context.Context) error {
	fmt.Printf("%-56s %8s %14s\n", "", "took", "longest write")
	began := time.Now()
	if err := wait(ctx, "a node", time.Minute, func() bool {
		out, err := l.kubectl(ctx, "get nodes -o name")
		return err == nil && out != ""
	}); err != nil {
		return err
	}
	if _, err := l.kubectl(ctx, "apply -k "+l.dir); err != nil {
		return err
	}
	if err := l.ready(ctx, 3, ""); err != nil {
		return err
	}
	fmt.Printf("%-56s %7.1fs\n", "three pods form a cluster", time.Since(began).Seconds())

	w := newWriter(&l.names)
	writing, stop := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() { defer close(ended); w.run(writing) }()
	defer func() { stop(); <-ended }()
	for _, s := range steps {
		began, before := time.Now(), l.uids(ctx)
		w.longest.Store(0)
		if err := s.do(ctx, l); err != nil {
			return err
		}
		if err := l.ready(ctx, s.pods, before); err != nil {
			return fmt.Errorf("%s: %w", s.what, err)
		}
		if n := w.written.Load(); wait(ctx, "a write",
			time.Minute, func() bool { return w.written.Load() > n+10 }) != nil {
			return fmt.Errorf("%s: nothing can be written", s.what)
		}
		fmt.Printf("%-56s %7.1fs %13.2fs\n", s.what, time.Since(began).Seconds(),
			time.Duration(w.longest.Load()).Seconds())
	}
	stop()
	<-ended
	lost, err := w.lost(ctx)
	fmt.Printf("%d writes, %d lost\n", w.written.Load(), lost)
	if err == nil && lost > 0 {
		err = errors.New("acknowledged writes are lost")
	}
	return err
}

// uids tells the pods that there are from those that come after them.
func (l *lab) uids(ctx context.Context) string {
	out, _ := l.kubectl(ctx, "get pods -l app=kv -o jsonpath={.items[*].metadata.uid}") // none is as good
	return out
}

// ready waits until so many pods are ready, and there are others than before.
func (l *lab) ready(ctx context.Context, pods int, before string) error {
	const states = `{range.items[*]}{.metadata.deletionTimestamp}{.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}`
	err := wait(ctx, fmt.Sprintf("%d pods to be ready", pods), 3*time.Minute, func() bool {
		out, err := l.kubectl(ctx, "get pods -l app=kv -o jsonpath="+states)
		return err == nil && out == strings.TrimSpace(strings.Repeat("True\n", pods)) && l.uids(ctx) != before
	})
	if err != nil {
		logs, _ := l.kubectl(context.WithoutCancel(ctx), "logs -l app=kv --tail=5 --prefix")
		state, _ := l.kubectl(context.WithoutCancel(ctx), "get pods -o wide")
		err = fmt.Errorf("%w\n%s\n%s", err, state, logs)
	}
	return err
}
