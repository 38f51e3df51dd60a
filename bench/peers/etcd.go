package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

// etcd is three members, and the official client.
type etcd struct {
	group
	client    *clientv3.Client
	endpoints []string
}

// openEtcd starts members with these arguments besides those that each needs.
func openEtcd(args ...string) func(ctx context.Context, dir string) (store, error) {
	return func(ctx context.Context, dir string) (store, error) {
		const members = 3
		ports, err := procs.FreePorts(2 * members)
		if err != nil {
			return nil, err
		}
		var initial []string
		for i := range members {
			initial = append(initial, fmt.Sprintf("node-%d=http://127.0.0.1:%d", i+1, ports[2*i]))
		}
		e := &etcd{}
		var commands [][]string
		for i := range members {
			name, peer, client := fmt.Sprintf("node-%d", i+1), fmt.Sprintf("http://127.0.0.1:%d",
				ports[2*i]), fmt.Sprintf("http://127.0.0.1:%d", ports[2*i+1])
			e.endpoints = append(e.endpoints, client)
			commands = append(commands, append([]string{
				program("peers/etcd"), "--name", name, "--data-dir", filepath.Join(dir, name, "data"),
				"--log-level", "warn",
				"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--listen-client-urls", client,
				"--advertise-client-urls", client,
				"--initial-cluster", strings.Join(initial, ","), "--initial-cluster-state", "new",
			}, args...))
		}
		if e.group, err = begin(dir, commands); err == nil {
			e.client, err = clientv3.New(clientv3.Config{Context: ctx, Endpoints: e.endpoints, Logger: zap.NewNop()})
		}
		if err != nil {
			e.kill()
			return nil, err
		}
		return e, nil
	}
}

func (e *etcd) set(ctx context.Context, key, value string) error {
	_, err := e.client.Put(ctx, key, value)
	return err
}

func (e *etcd) get(ctx context.Context, key string) (string, error) {
	answer, err := e.client.Get(ctx, key)
	if err != nil || len(answer.Kvs) == 0 {
		return "", err
	}
	return string(answer.Kvs[0].Value), nil
}

func (e *etcd) owners(ctx context.Context) (func(string) *procs.Process, error) {
	_, leader, err := e.status(ctx)
	return func(string) *procs.Process { return leader }, err
}

func (e *etcd) settled(ctx context.Context) error {
	return until(ctx, func(ctx context.Context) error {
		before, _, err := e.status(ctx)
		if err != nil {
			return err
		}
		after, _, err := e.status(ctx)
		if err == nil && slices.Min(after) < slices.Max(before) {
			return errBehind
		}
		return err
	})
}

// status returns how far the logs of the members reach, and the leader.
func (e *etcd) status(ctx context.Context) (logs []uint64, leader *procs.Process, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for i, endpoint := range e.endpoints {
		s, err := e.client.Status(ctx, endpoint)
		if err != nil {
			return nil, nil, err
		}
		if s.Header.MemberId == s.Leader {
			leader = e.group[i]
		}
		logs = append(logs, s.RaftIndex)
	}
	if leader == nil {
		err = errNoOwner
	}
	return logs, leader, err
}

func (e *etcd) close() {
	_ = e.client.Close() // it says that it was closed
	e.kill()
}
