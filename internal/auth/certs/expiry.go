package certs

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	day = 24 * time.Hour
	// noticePeriod is the time before expiry at which the log mentions a certificate of any lifetime.
	noticePeriod = 7 * day
	// Renewal is due in the last quarter of the lifetime, but at most 30 days before expiry. The
	// fraction suits short-lived certificates. The cap avoids years of warnings for a long-lived CA.
	dueDivisor   = 4
	maxDuePeriod = 30 * day
	// Renewal is urgent in the last twelfth of the lifetime, but at most 7 days before expiry.
	urgentDivisor   = 12
	maxUrgentPeriod = 7 * day
	// expiryCheckInterval is the longest time between two checks. A single long timer would miss
	// changes to the wall clock and the time that the machine was suspended.
	expiryCheckInterval = 10 * time.Minute
	// warningRepeatInterval is how often an unchanged warning is logged again.
	warningRepeatInterval = day
)

// expiryStage describes how close a certificate is to its expiry.
type expiryStage uint8

const (
	stageValid  expiryStage = iota
	stageNotice             // the certificate expires within noticePeriod
	stageDue                // the certificate should have been renewed by now
	stageUrgent
	stageExpired
)

// stageLogLevels holds the log level for each stage after stageValid.
var stageLogLevels = [...]slog.Level{
	stageNotice:  slog.LevelInfo,
	stageDue:     slog.LevelWarn,
	stageUrgent:  slog.LevelError,
	stageExpired: slog.LevelError,
}

// classifyExpiry returns the stage of a certificate with the given total and remaining lifetime.
// nextCheck is the time until the stage can change, capped at expiryCheckInterval.
func classifyExpiry(lifetime, remaining time.Duration) (stage expiryStage, nextCheck time.Duration) {
	thresholds := [...]time.Duration{
		stageValid:   math.MaxInt64,
		stageNotice:  noticePeriod,
		stageDue:     min(lifetime/dueDivisor, maxDuePeriod),
		stageUrgent:  min(lifetime/urgentDivisor, maxUrgentPeriod),
		stageExpired: 0,
	}
	nextCheck = expiryCheckInterval
	for i, threshold := range thresholds {
		if remaining <= threshold {
			stage = expiryStage(i)
		} else {
			nextCheck = min(nextCheck, remaining-threshold)
		}
	}
	return stage, nextCheck
}

// expiry describes when the certificate in a file expires.
type expiry struct {
	file     string
	lifetime time.Duration
	notAfter time.Time
	subject  string // names the certificate in log messages
	advice   string // explains how to renew it
}

// expiries returns the expiry of the node certificate, followed by that of its root CA.
// With a secret it returns none, because the node renews its certificates itself.
func (s *Store) expiries() []expiry {
	if s.isDerived() {
		return nil
	}
	creds := s.current()
	leaf, root := creds.cert.Leaf, creds.rootCA
	return []expiry{
		{
			file:     s.config.Cert,
			lifetime: leaf.NotAfter.Sub(leaf.NotBefore),
			notAfter: leaf.NotAfter,
			subject:  "node certificate",
			advice:   "replace Cert and Key; no restart is needed",
		},
		{
			file:     s.config.CA,
			lifetime: root.NotAfter.Sub(root.NotBefore),
			notAfter: root.NotAfter,
			subject:  "CA certificate",
			advice:   "add a new CA to the CA file on all nodes, then replace the node certificates",
		},
	}
}

// message returns the log message for a stage after stageValid.
func (e expiry) message(stage expiryStage) string {
	if stage == stageExpired {
		return e.subject + " has expired, so new connections fail: " + e.advice
	}
	return e.subject + " validity ends soon: " + e.advice
}

// TimeToExpiry returns the time until the node certificate and its root CA expire, keyed by file
// name. A negative duration means that the certificate has expired.
func (s *Store) TimeToExpiry() map[string]time.Duration {
	remaining := make(map[string]time.Duration)
	for _, e := range s.expiries() {
		remaining[e.file] = time.Until(e.notAfter)
	}
	return remaining
}

// Run logs expiry warnings until ctx is canceled, and then returns nil. The log level rises as the
// expiry approaches. Run also reloads changed files, so an idle node notices a renewal.
func (s *Store) Run(ctx context.Context) error {
	type warning struct {
		notAfter time.Time
		stage    expiryStage
		loggedAt time.Time
	}
	lastWarnings := make(map[string]warning) // by file
	for {
		pause := expiryCheckInterval
		now := time.Now()
		for _, e := range s.expiries() {
			remaining := e.notAfter.Sub(now)
			stage, nextCheck := classifyExpiry(e.lifetime, remaining)
			pause = min(pause, nextCheck)
			last := lastWarnings[e.file]
			changed := stage != last.stage || !e.notAfter.Equal(last.notAfter)
			if stage > stageValid && (changed || now.Sub(last.loggedAt) >= warningRepeatInterval) {
				lastWarnings[e.file] = warning{e.notAfter, stage, now}
				s.config.Logger.Log(ctx, stageLogLevels[stage], e.message(stage),
					"file", e.file, "not_after", e.notAfter, "left", remaining.Round(time.Second))
			}
		}
		if !wakeup.Sleep(ctx, pause) {
			return nil
		}
	}
}
