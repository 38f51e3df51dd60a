package host

import (
	"bufio"
	"bytes"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// TestCopyIsOvertaken: while a copy that came late is written to the disk, the log brings as much.
func TestCopyIsOvertaken(t *testing.T) {
	durable(t, 3, func(l hosts) {
		index, n := 0, l.Running()[2]
		for l.Primary(index) == n {
			index++
		}
		l.must(index) // node 2 hears that it is committed with the next one
		from, to := l.Primary(index).App.part(index), n.App.part(index)
		var sent bytes.Buffer
		from.using.Lock()
		if err := from.writeCopy(&sent, 0, from.snapshot); err != nil {
			l.T.Fatal(err)
		}
		r := bufio.NewReader(&sent)
		_, head, _ := n.App.readHead(r)
		time.AfterFunc(time.Millisecond, func() { l.must(index) })
		_ = to.copyFrom(&pieceReader{r: r}, to.log.Session(), replog.Place{Epoch: head[1], Index: head[2]})
		l.bulk = 200 << 10 // for a checkpoint
		l.must(index)
		time.Sleep(time.Second)
		if _, err := to.verifyFile(replog.Place{}); err != nil {
			l.T.Error(err)
		}
	})
}
