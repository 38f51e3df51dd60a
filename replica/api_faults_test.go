package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// rolesOfNode3 returns the numbers of primary roles and of in-sync replicas that node 3 has, according to node 1.
func (l *apiLab) rolesOfNode3() (primaries, inSync int) {
	for _, p := range l.kit(1).Snapshot().Partitions {
		if p.Primary == "node-3" {
			primaries++
		}
		for _, r := range p.Replicas {
			if r.Node == "node-3" && r.State == topology.ReplicaInSync {
				inSync++
			}
		}
	}
	return primaries, inSync
}

func TestSlowReplica_LeavesTheInSyncSetsWithoutFlapping(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		stopAndCheck := l.startCounting(l.on(1), 100*time.Millisecond)
		l.disks[3].delay.Store(int64(100 * time.Millisecond))
		isOut := func() bool {
			primaries, inSync := l.rolesOfNode3()
			return primaries+inSync == 0
		}
		l.Await(3*time.Second, "node 3 has left all in-sync sets", isOut)
		health := l.kit(1).Health()
		isOfNode3 := func(p public.Problem) bool { return p.Subject.Node == "node-3" }
		if !slices.ContainsFunc(health.Find(public.ProblemSuspended), isOfNode3) {
			l.T.Errorf("the health does not name node 3: %+v", health)
		}
		if len(l.Logged("level=WARN", "slow", " node=node-3")) == 0 {
			l.T.Errorf("no warning names node 3: %q", l.Logged("level=WARN"))
		}
		for range 200 {
			time.Sleep(100 * time.Millisecond)
			if !isOut() {
				l.T.Errorf("node 3 was readmitted at %v while it is slow", l.Now())
				break
			}
		}
		stopAndCheck(l.on(2))
		l.disks[3].delay.Store(0)
		l.awaitBalance()
	})
}

func TestSickPrimary_TransfersItsRoles(t *testing.T) {
	for name, setFault := range map[string]func(*faultyDisk, bool){
		"full":  func(disk *faultyDisk, on bool) { disk.full.Store(on) },
		"stuck": func(disk *faultyDisk, on bool) { disk.stuck.Store(on) },
		"slow": func(disk *faultyDisk, on bool) {
			disk.delay.Store(0)
			if on {
				disk.delay.Store(int64(300 * time.Millisecond))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runAPI(t, apiConfig{}, func(l *apiLab) {
				key := l.keyOn(3)
				stopAndCheck := l.startCounting(l.dial(), 100*time.Millisecond)
				setFault(&l.disks[3], true)
				defer setFault(&l.disks[3], false)
				l.Await(3*time.Second, "node 3 is no primary", func() bool {
					primaries, _ := l.rolesOfNode3()
					return primaries == 0
				})
				must(l.T, l.on(3).numbers.Set(l.timeout(2*time.Second), key, 1))
				stopAndCheck(l.on(3))
				setFault(&l.disks[3], false)
				l.Await(time.Minute, "node 3 has its roles again", func() bool {
					primaries, inSync := l.rolesOfNode3()
					return primaries == 2 && inSync == 6
				})
				l.wantNumber(l.on(3), key, 1)
			})
		})
	}
}

func TestFullDisk_ServesReadsAndDeletesThroughARestart(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a := l.dial()
		must(l.T, a.numbers.SetMany(l.ctx, map[string]int{"kept": 1, "deleted": 2, "updated": 3, "method": 4}))
		for i := range l.disks {
			l.disks[i].full.Store(true)
		}
		l.Await(3*time.Second, "all nodes report a full disk", func() bool {
			return len(l.kit(1).Health().Find(public.ProblemSuspended)) == 3
		})
		l.restartAll(0)
		err := a.numbers.Set(l.ctx, "new", 1)
		wantError(l.T, err, ErrUnavailable, ErrFull)
		_, err = a.add(l.ctx, "kept", 1)
		wantError(l.T, err, ErrUnavailable, ErrFull)
		_, err = a.numbers.Update(l.ctx, "kept", incrementNumber)
		wantError(l.T, err, ErrUnavailable, ErrFull)
		l.wantNumber(a, "kept", 1)
		must(l.T, a.numbers.Delete(l.ctx, "deleted"))
		_, err = a.act(l.ctx, "method", "delete")
		must(l.T, err)
		_, err = a.numbers.Update(l.ctx, "updated", func(_ *int, state *KeyState) error { state.Delete(); return nil })
		must(l.T, err)
		for _, key := range []string{"new", "deleted", "updated", "method"} {
			l.wantAbsent(a, key)
		}
		for i := range l.disks {
			l.disks[i].full.Store(false)
		}
		l.Await(5*time.Second, "writes succeed", func() bool { return a.numbers.Set(l.ctx, "new", 1) == nil })
	})
}

// The method takes 10 ms, so one key serves at most 100 calls per second.
func TestOverload_KeepsGoodputAndRecovers(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		key := l.keyOn(2)
		var succeeded, unknown atomic.Int64
		var callers sync.WaitGroup
		// offer starts calls at a fixed rate, and returns how many calls succeed per second.
		offer := func(rate, seconds int) int {
			before := succeeded.Load()
			for range rate * seconds {
				callers.Go(func() {
					ctx, cancel := context.WithTimeout(l.ctx, 500*time.Millisecond)
					defer cancel()
					_, err := a.act(ctx, key, "sleep")
					switch {
					case err == nil:
						succeeded.Add(1)
					case errors.Is(err, ErrUnknown):
						unknown.Add(1)
					default:
						wantError(l.T, err, ErrUnavailable)
					}
				})
				time.Sleep(time.Second / time.Duration(rate))
			}
			return int(succeeded.Load()-before) / seconds
		}
		offer(200, 1)
		if goodput := offer(200, 4); goodput < 80 {
			l.T.Errorf("at twice the capacity of 100 calls per second, %d succeed", goodput)
		}
		offer(40, 2)
		if goodput := offer(40, 1); goodput < 39 {
			l.T.Errorf("two seconds after the overload, %d of 40 calls succeed", goodput)
		}
		callers.Wait()
		total, err := a.numbers.Get(l.ctx, key)
		if extra := int64(total) - succeeded.Load(); err != nil || extra < 0 || extra > unknown.Load() {
			l.T.Errorf("the total is %d, %v after %d successes", total, err, succeeded.Load())
		}
	})
}

func TestDeadConnection_IsReplacedWithinFiveSeconds(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		var dead atomic.Bool
		a := l.dial(client.WithDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := l.Net.Host(clientIP).DialContext(ctx, addr)
			if err != nil || dead.Load() {
				return conn, err
			}
			return droppingConn{Conn: conn, dead: &dead}, nil
		}))
		key := l.keyOn(3)
		must(l.T, a.numbers.Set(l.ctx, key, 1))
		dead.Store(true)
		if got, err := a.add(l.timeout(5*time.Second), key, 1); got != 2 || err != nil {
			l.T.Errorf("the call on a dead connection returned %d, %v; want 2", got, err)
		}
	})
}

// droppingConn silently discards all data in both directions once dead is true.
type droppingConn struct {
	net.Conn
	dead *atomic.Bool
}

func (c droppingConn) Write(b []byte) (int, error) {
	if c.dead.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c droppingConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if !c.dead.Load() || errors.Is(err, net.ErrClosed) || errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func TestGarbage_ExpiresWithoutReadsAndLeavesNoState(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
		const perRound = 2000
		a := l.on(1)
		stored := func() int {
			counts, err := l.on(2).texts.CountLocal(l.ctx)
			must(l.T, err)
			total := 0
			for _, count := range counts {
				total += count
			}
			return total
		}
		for round := range 10 {
			values := make(map[string]string)
			for i := range perRound {
				values[fmt.Sprintf("%d/%060d", round, i)] = "value"
			}
			must(l.T, a.texts.SetMany(l.ctx, values, WithTTL(200*time.Millisecond)))
			time.Sleep(100 * time.Millisecond)
		}
		if count := stored(); count == 0 || count > 4*perRound {
			l.T.Errorf("node 2 stores %d keys, of which at most %d are alive", count, perRound)
		}
		l.Await(time.Second, "all keys are removed", func() bool { return stored() == 0 })
		for i := 1; i <= 3; i++ {
			l.Await(2*time.Second, "the engine is idle", func() bool {
				var status engine.Status
				l.on(i).texts.service.Server().Inspect(func(e *engine.Engine) { status = e.Status() })
				return status.RetainedBytes <= 1<<20 && status.UnappliedBytes+status.Tables.QueuedBytes == 0 &&
					status.Tables.Operations+status.Tables.OverlayKeys == 0
			})
		}
	})
}

func TestReplica_IsNamedWhenItReturnsWithLessThanItConfirmed(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		const warning = "returned without writes"
		dir := server.Dir(l.Dir(3))
		l.Stop(3)
		must(l.T, os.CopyFS(dir+".old", os.DirFS(dir)))
		l.Start(3)
		l.awaitBalance()
		key := l.keyOn(1)
		must(l.T, l.on(1).numbers.Set(l.ctx, key, 1))
		if lines := l.Logged(warning); len(lines) > 0 {
			l.T.Errorf("an ordinary restart caused warnings: %q", lines)
		}
		l.Stop(3)
		must(l.T, os.RemoveAll(dir))
		must(l.T, os.Rename(dir+".old", dir))
		l.Start(3)
		l.awaitBalance()
		if len(l.Logged("level=WARN", warning, " node=node-3")) == 0 {
			l.T.Errorf("no warning names node 3: %q", l.Logged("level=WARN"))
		}
		l.Crash(1)
		l.wantNumber(l.on(3), key, 1)
	})
}
