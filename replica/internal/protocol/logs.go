package protocol

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// OpReadLogs tells any node how far a reader has got in the node's replicas, and runs an OpReadLog for the wanted ones
// among Request.Logs. Request.Partition only selects a lane. Result has LogPages. More means that some are missing for
// lack of room. The engine does not handle it; package service does.
//
// It needs no cluster version, because release 0.1.0 responds with StatusInvalid, and the sender then uses OpReadLog.
const OpReadLogs = OpReadLog + 1

const (
	// MaxLogsBytes is the maximum of Logs.MaxBytes. One message has room for that, the largest entry, and empty pages.
	MaxLogsBytes = 3 << 20
	// maxLogPositions is more than any cluster has partitions. It bounds the memory for a malformed request.
	maxLogPositions = 1 << 17
)

// Logs is the argument of OpReadLogs.
type Logs struct {
	// Reader, unless it is 0, asks the node to keep the entries that follow Positions. It replaces the last request
	// with that number.
	Reader uint64
	// Positions has distinct partitions, in ascending order.
	Positions []LogPosition
	// MaxBytes limits the changes in the response. One entry may exceed it.
	MaxBytes int
}

// LogPosition says how far a reader has got in one partition.
type LogPosition struct {
	Partition int
	After     replog.Position
	// IsWanted asks for the next page. The receiver should be the primary.
	IsWanted bool
}

func (l *Logs) validate(partitionCount int) *Error {
	previous := -1
	for _, p := range l.Positions {
		if p.Partition <= previous || p.Partition >= partitionCount {
			return invalid("the partitions of the logs must be in ascending order, and below their count")
		}
		previous = p.Partition
	}
	if l.MaxBytes <= 0 {
		return invalid("the size of the pages must be positive")
	}
	return checkLimit("the size of the pages in bytes", l.MaxBytes, MaxLogsBytes)
}

func (l *Logs) appendTo(b []byte) []byte {
	b = wire.AppendInt(wire.AppendUint(b, l.Reader), l.MaxBytes)
	return appendList(b, l.Positions, func(p *LogPosition, b []byte) []byte {
		return wire.AppendBool(replog.AppendPosition(wire.AppendInt(b, p.Partition), p.After), p.IsWanted)
	})
}

func (l *Logs) decode(d *wire.Decoder) {
	*l = Logs{Reader: d.Uint(), MaxBytes: d.Int()}
	count := d.Count(4)
	if count > maxLogPositions {
		d.Fail()
	}
	for ; count > 0 && d.Err() == nil; count-- {
		p := LogPosition{Partition: d.Int(), After: replog.DecodePosition(d), IsWanted: d.Bool()}
		l.Positions = append(l.Positions, p)
	}
}

// LogPages is the result of OpReadLogs, in no particular order.
type LogPages []LogPage

// LogPage is the result of the OpReadLog for one partition.
type LogPage struct {
	Partition int
	// Age is how long before the response the node has read Response.Clock, at least.
	Age      time.Duration
	Response Response
}

// Encode returns the form for Response.Result.
func (pages LogPages) Encode() (b []byte) {
	size := 0
	for i := range pages {
		size += 96 + len(pages[i].Response.Result)
	}
	b = slices.Grow(b, size)
	var header []byte
	for _, page := range pages {
		result := page.Response.Result // It is large, so it is copied only once.
		page.Response.Result = nil
		header = page.Response.AppendTo(header[:0])
		b = wire.AppendDuration(wire.AppendInt(b, page.Partition), page.Age)
		b = wire.AppendBytes(wire.AppendBytes(b, header), result)
	}
	return b
}

// DecodeLogPages reverses LogPages.Encode. The byte slices point into b. The error is version.ErrIncompatible or
// wire.ErrMalformed.
func DecodeLogPages(b []byte) (pages LogPages, _ error) {
	d := wire.NewDecoder(b)
	for d.More() {
		page := LogPage{Partition: d.Int(), Age: d.Duration()}
		if err := page.Response.Decode(d.Bytes()); err != nil {
			return nil, err
		}
		page.Response.Result = d.Bytes()
		pages = append(pages, page)
	}
	return pages, d.Finish()
}
