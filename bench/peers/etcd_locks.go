package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	// etcdHolderVariable makes this program hold the named lock. Its arguments are then the addresses of etcd.
	etcdHolderVariable = "BENCH_ETCD_LOCK"
	// holdingMessage starts the output of that program.
	holdingMessage = "the holder's session has a TTL of"
)

// etcdLocker has its own session, because two mutexes of one session do not exclude each other.
type etcdLocker struct{ session *concurrency.Session }

func (e etcd) newLocker(ctx context.Context) (locker, error) {
	nodes := e.nodeSet
	if e.routing != toAllMembers {
		_, leader, err := e.status(ctx)
		if err != nil {
			return nil, err
		}
		nodes = nodeSet{leader}
	}
	client, err := dialEtcd(nodes)
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(client.Client, concurrency.WithContext(ctx))
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	return etcdLocker{session}, nil
}

func (l etcdLocker) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	mutex := concurrency.NewMutex(l.session, name)
	return mutex.Unlock, mutex.Lock(ctx)
}

func (l etcdLocker) Close() error { return errors.Join(l.session.Close(), l.session.Client().Close()) }

// startHolder returns a process that holds a lock. The caller must kill it.
func (e etcd) startHolder(ctx context.Context, name string) (*cluster.Process, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	holder := &cluster.Process{
		Args: append([]string{program}, cluster.Addrs(e.nodeSet, cluster.KV)...),
		Log:  filepath.Join(e.nodeSet[0].Dir, name+".log"),
	}
	holder.Setenv(etcdHolderVariable, name)
	if err := holder.Start(); err != nil {
		return nil, err
	}
	err = cluster.Poll(ctx, "the holder to take the lock", func() error {
		if output := holder.Output(); !strings.Contains(output, holdingMessage) {
			return fmt.Errorf("its output is %q", output)
		}
		return nil
	})
	if err != nil {
		return nil, errors.Join(err, holder.Kill())
	}
	return holder, nil
}

// runEtcdHolderIfRequested does not return in a process of startHolder.
func runEtcdHolderIfRequested() {
	if name := os.Getenv(etcdHolderVariable); name != "" {
		log.Fatal(holdEtcdLock(context.Background(), os.Args[1:], name))
	}
}

// holdEtcdLock holds a lock with the shortest session that the servers grant. It returns only after a failure.
func holdEtcdLock(ctx context.Context, addrs []string, name string) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	lease, err := client.Grant(ctx, 1)
	if err != nil {
		return err
	}
	session, err := concurrency.NewSession(client, concurrency.WithLease(lease.ID))
	if err != nil {
		return err
	}
	if err := concurrency.NewMutex(session, name).Lock(ctx); err != nil {
		return err
	}
	fmt.Println(holdingMessage, lease.TTL, "s")
	<-session.Done()
	return errors.New("the session has ended")
}
