package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func checkAlter(n *tableNode) {
	n.run(exitUsage, "nothing to change", "alter users")
	n.run(exitFailed, "no such table", "alter nothing --ttl=1h")
	n.run(exitOK, "Done", "alter users --ttl=2h --primary-only --wall-clock-ttl=true")
	n.run(exitOK, "node-1: TTL is 2h0m0s in the table, but 0s in the program", "describe users")
	n.run(exitOK, "Done", "alter users --ttl=0 --primary-only=false")
	if got := raftState(n.kit).Table("users").Options; got != (topology.TableOptions{WallClockTTL: true}) {
		n.t.Errorf("the options are %+v, want only WallClockTTL", got)
	}
	n.run(exitOK, `"value.visits": "uint64"`, "describe users -o json")
	n.run(exitOK, "Done", "alter team/notes.v1 --reset-format")
	n.run(exitOK, "unknown until", "describe team/notes.v1")
}

// slowTypist runs a function before its answer arrives.
type slowTypist struct {
	io.Reader
	before func()
}

func (s slowTypist) Read(p []byte) (int, error) {
	s.before()
	return s.Reader.Read(p)
}

func checkDrop(n *tableNode) {
	const name = "../old"
	create := func() {
		format := raftState(n.kit).Table("files").Format // No node has to convert such values.
		host, id := attach.Of(n.kit), fmt.Sprint(n.kit.Snapshot().Version)
		begin := fsm.BeginRestore{ID: id, Source: id, Tables: []topology.Table{{Name: name, Format: format}}}
		n.must(host.Operate(n.ctx, begin, fsm.SealRestore{ID: id, Node: host.ID()}))
		n.must(host.Operate(n.ctx, fsm.PublishRestore{ID: id, SealedAt: raftState(n.kit).Restore.SealedAt}))
	}
	drop := func(terminal io.Reader) error {
		parser, err := newParser(io.Discard, io.Discard)
		n.must(err)
		command, err := parser.Parse([]string{"table", "drop", name, "--addr", n.addr})
		n.must(err)
		return command.Run(&env{
			ctx: n.ctx, stdin: terminal, interactive: terminal != nil, stdout: io.Discard, stderr: io.Discard,
		})
	}
	n.run(exitFailed, "is declared by", "drop users")
	n.run(exitFailed, "is declared by node-1", "drop users --yes")

	create()
	n.run(exitOK, "no node", "list")
	n.run(exitOK, "Stored", "put "+name+" ann Ann")
	n.run(exitOK, "Ann", "get "+name+" ann")
	replace := func() {
		n.run(exitOK, "Done", "drop --yes "+name)
		create()
	}
	for want, terminal := range map[string]io.Reader{
		"pass --yes":    nil,
		"EOF":           strings.NewReader(""),
		"not the name":  strings.NewReader("y\n"),
		"created again": slowTypist{Reader: strings.NewReader(name + "\n"), before: replace},
	} {
		if err := drop(terminal); err == nil || !strings.Contains(err.Error(), want) {
			n.t.Errorf("drop: got %v, want an error with %q", err, want)
		}
	}
	n.must(drop(strings.NewReader(name + "\r\n")))
	n.run(exitFailed, "was dropped", "describe "+name)
}
