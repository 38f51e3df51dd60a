package certs

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

const (
	day = 24 * time.Hour
	// mention is how long before its end a certificate is mentioned, however long it
	// lives.
	mention = 7 * day
	// A file is due when a quarter of its life is left, a month at most, and urgent
	// with a twelfth, a week at most: an authority of ten years needs no year of
	// warnings, and a certificate that is renewed each day none each day.
	duePart, dueMost       = 4, 30 * day
	urgentPart, urgentMost = 12, 7 * day
	// askEvery is how often the clock is asked: it may have been set, or stood still
	// while the machine slept.
	askEvery = 10 * time.Minute
	// sayEvery is how often the same is said again.
	sayEvery = day
)

// nearing says how near a certificate is to its end.
type nearing uint8

const (
	far       nearing = iota
	mentioned         // for who reads the log
	due               // it should have been replaced by now
	urgent
	ended
)

// levels are how loud the log is.
var levels = [...]slog.Level{
	mentioned: slog.LevelInfo, due: slog.LevelWarn, urgent: slog.LevelError, ended: slog.LevelError,
}

// near judges a certificate that lives for life and has left left, and says when to look
// again: it may be nearer then. Pure.
func near(life, left time.Duration) (how nearing, next time.Duration) {
	next = askEvery
	for n, bound := range [...]time.Duration{
		far: math.MaxInt64, mentioned: mention, due: min(life/duePart, dueMost),
		urgent: min(life/urgentPart, urgentMost), ended: 0,
	} {
		if left <= bound {
			how = nearing(n)
		} else {
			next = min(next, left-bound)
		}
	}
	return how, next
}

// end is one file and when what it holds ends.
type end struct {
	file        string
	life        time.Duration
	at          time.Time
	replace, of string
}

// ends are those of the certificate and of the authority on which it rests.
func (s *Store) ends() []end {
	m := s.current()
	leaf := m.cert.Leaf
	return []end{
		{
			s.c.Cert, leaf.NotAfter.Sub(leaf.NotBefore), leaf.NotAfter,
			"replace Cert and Key, the node need not restart", "the node's certificate",
		},
		{
			s.c.CA, m.by.NotAfter.Sub(m.by.NotBefore), m.by.NotAfter, "add a new authority to the CA file of all " +
				"nodes, then exchange their certificates", "the authority of the certificates",
		},
	}
}

// Remaining returns how long what a file holds is still good, by its name; less than
// nothing when it has ended.
func (s *Store) Remaining() map[string]time.Duration {
	out := make(map[string]time.Duration)
	for _, e := range s.ends() {
		out[e.file] = time.Until(e.at)
	}
	return out
}

// Run warns of certificates that end, ever louder, until ctx ends. It looks at the
// files by the clock, also when nobody dials.
func (s *Store) Run(ctx context.Context) error {
	type remark struct {
		end  time.Time
		how  nearing
		said time.Time
	}
	said := make(map[string]remark)
	for {
		pause := askEvery
		now := time.Now()
		for _, e := range s.ends() {
			left := e.at.Sub(now)
			how, next := near(e.life, left)
			pause = min(pause, next)
			if last := said[e.file]; how > far &&
				(how != last.how || !e.at.Equal(last.end) || now.Sub(last.said) >= sayEvery) {
				said[e.file] = remark{e.at, how, now}
				what := " ends soon: "
				if how == ended {
					what = " has ended, and no new connection is taken: "
				}
				s.c.Logger.Log(ctx, levels[how], e.of+what+e.replace, "file", e.file, "not_after", e.at,
					"left", left.Round(time.Second))
			}
		}
		if !wakeup.Sleep(ctx, pause) {
			return nil
		}
	}
}
