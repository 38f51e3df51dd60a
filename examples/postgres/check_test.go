//go:build postgres

package main

import (
	"context"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/store"
)

func TestPostgres_PassesCheckStore(t *testing.T) {
	server := startServer(t)
	server.stop()
	server.Args = append(server.Args, "-c", "max_connections=300") // All nodes share the server.
	server.start()
	clustertest.CheckStore(t, clustertest.Store[*service]{
		RealTime: true,
		Setup:    func(node *clusterkit.ClusterKit) *service { return newCheckedService(t, server, node) },
		Write: func(s *service, ctx context.Context, key, value string) error {
			return s.store.Write(ctx, key, []byte(setPrefix+value))
		},
		Read: func(s *service, ctx context.Context, key string) (string, bool, error) {
			var value []byte
			err := s.store.Read(ctx, key, func(partition int) (err error) {
				value, err = s.db.get(ctx, partition, key)
				return err
			})
			return string(value), value != nil, err
		},
		Delete: func(s *service, ctx context.Context, key string) error { return s.store.Write(ctx, key, nil) },
		Close: func(s *service) error {
			s.db.close()
			return nil
		},
	})
}

// newCheckedService gives a node the database with its name, and lets the check break the connections to it.
func newCheckedService(t *testing.T, server *server, node *clusterkit.ClusterKit) *service {
	name := node.GetMyNodeID()
	if server.query("SELECT count(*) FROM pg_database WHERE datname = '"+name+"'") == "0" {
		server.exec("postgres", `CREATE DATABASE "`+name+`"`)
	}
	config, err := pgxpool.ParseConfig(server.url(name))
	must(t, err)
	dial := config.ConnConfig.DialFunc
	config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		return clustertest.DatabaseConn(node, conn), err
	}
	db, err := openDatabaseWith(t.Context(), config)
	must(t, err)
	replicated, err := store.New(node, db, store.Options{})
	must(t, err)
	return &service{db: db, store: replicated}
}
