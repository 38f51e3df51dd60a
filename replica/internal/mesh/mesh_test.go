package mesh

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestAnswerFindsNoWay: a call ends when the node that has served it cannot dial the caller.
func TestAnswerFindsNoWay(t *testing.T) {
	lab.Run(t, 2, true, func(ck *clusterkit.ClusterKit) *Mesh {
		return New(Config{
			Kit: ck, Name: "echo", Serve: func(b []byte, answer func([]byte)) { answer(b) }, Lost: func(string) {},
		})
	}, func(l *lab.Lab[*Mesh]) {
		ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
		deaf, other := l.Running()[1].App, l.Running()[2].App
		if err := other.Listen(); err != nil {
			l.T.Fatal(err)
		}
		var running sync.WaitGroup
		running.Go(func() { other.Run(ctx) })
		if _, err := deaf.Call(ctx, "node-2", 0, []byte("hello")); !errors.Is(err, ErrBroken) {
			l.T.Errorf("%v, want ErrBroken", err)
		}
		cancel()
		deaf.cancel()
		running.Wait()
	})
}
