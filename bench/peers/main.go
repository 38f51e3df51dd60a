// Command peers runs ClusterKit and what else a user would take, in turn on this machine, and
// measures the same of each: how long the clients of a key are without service when the
// process that owns it is killed, hangs or is restarted; acknowledged writes that are lost;
// writes, reads, and what they cost.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/figures"
)

var (
	programs = flag.String("programs", "bin", "directory of server-side, and of the peers' programs in peers")
	only     = flag.String("only", "", "run the systems whose names match this regular expression")
	rounds   = flag.Int("rounds", 3, "runs of each system, in turn")
	hurtBy   = flag.String("faults", "", "measure nothing but the faults whose names match this regular expression")
	length   = flag.Duration("length", 3*time.Second, "of each measurement of speed, and of idleness")
	save     = flag.String("save", "", "checkout of the repository that gets the results; otherwise they are printed")
	check    = flag.String("check", "", "earlier results: fail if ours have become worse beside etcd's")
	command  = flag.String("command", "bin/peers/peers", "what the results say that one runs to repeat them")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := compare
	if serve := nodes[os.Getenv(nodeVariable)]; serve != nil {
		run = serve
	}
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		stop()
		os.Exit(1)
	}
}

// compare runs every system once in each round. What was measured until somebody ends it is
// reported too.
func compare(ctx context.Context) error {
	wanted, err := regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	var before *figures.Report
	if *check != "" {
		if before, err = figures.Load(*check); err != nil {
			return fmt.Errorf("-check: %w", err)
		}
	}
	chosen, err := regexp.Compile(*hurtBy)
	if err != nil {
		return fmt.Errorf("-faults: %w", err)
	}
	faults = slices.DeleteFunc(faults, func(f fault) bool { return !chosen.MatchString(f.name) })
	r := newReport(*command)
	began := time.Now()
	for i := range *rounds * len(systems) {
		s := systems[i%len(systems)]
		if !wanted.MatchString(s.name()) {
			continue
		}
		fmt.Printf("%5.0fs  round %d of %d: %s\n", time.Since(began).Seconds(), i/len(systems)+1, *rounds, s.name())
		t, err := try(ctx, s)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			fmt.Printf("        did not end: %v\n", err)
		}
		r.Add(figures.Entry{Name: s.Name, Setting: s.Setting, Writes: s.Writes, Reads: s.Reads}, t, err)
	}
	fmt.Printf("%5.0fs  done\n", time.Since(began).Seconds())
	switch {
	case ctx.Err() == nil && *check != "":
		return r.Check(os.Stdout, before, "etcd, fast", costs, speeds)
	case *save != "":
		return errors.Join(ctx.Err(), r.Save(*save, "peers", page))
	}
	return errors.Join(ctx.Err(), r.Page(os.Stdout, page))
}

// try runs one system in a directory of its own.
func try(ctx context.Context, s system) (t trial, err error) {
	t = make(trial)
	dir, err := os.MkdirTemp(os.Getenv("TMPDIR"), "peers-")
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }() //#nosec G703 -- a temporary folder
	st, err := s.open(ctx, dir)
	if err != nil {
		return t, err
	}
	defer st.close()
	err = t.run(ctx, st)
	return t, err
}

// program returns the path of a program that make has built or unpacked.
func program(name string) string { return filepath.Join(*programs, name) }
