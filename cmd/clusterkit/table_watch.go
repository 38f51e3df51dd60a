package main

import (
	"cmp"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// tableWatchCmd streams the changes of a key or of a prefix.
type tableWatchCmd struct {
	tableClient
	Name        string `arg:"" name:"key" optional:"" help:"Key to watch. Default: all keys."`
	Prefix      string `help:"Watch the keys with this prefix."`
	ChangesOnly bool   `help:"Do not print the current entries first."`
}

// Help implements kong.HelpProvider.
func (*tableWatchCmd) Help() string {
	return "Prints the current entries and then each change, until you interrupt the command. With -o json, each " +
		"line is a JSON object. The watch continues through failovers, and reconnects if the node goes away. " +
		`A prefix watch never misses a change silently: if it cannot resume, it prints "resync" and lists the ` +
		"entries again. A watch of one key may skip states, but never the latest one."
}

// Validate implements kong.Validatable.
func (c *tableWatchCmd) Validate() error {
	if c.Name != "" && c.Prefix != "" {
		return errors.New("a key and --prefix conflict: use one of them")
	}
	return nil
}

// Run prints events until it is interrupted. Once it has received an event, it reconnects after failures.
func (c *tableWatchCmd) Run(e *env) error {
	query := url.Values{"watch": {"true"}, "prefix": {c.Prefix}}
	if c.Name != "" {
		query = url.Values{"watch": {"true"}, "key": {c.Name}}
	}
	printer := &entryPrinter{tableWatchCmd: c, env: e}
	handler := adminclient.StreamHandler{Open: printer.handleHeader, Event: printer.handleEvent, Flush: printer.flush}
	for {
		err := c.connect().StreamFrom(e.ctx, c.keysURL(query), printer.cursor, handler)
		_ = printer.flush() // It sets printer.err.
		switch {
		case e.ctx.Err() != nil:
			return nil // an interrupt is the normal way to stop
		case printer.err != nil:
			return printer.err
		case !printer.receivedEvent || (adminclient.IsResponse(err) && !isTemporary(err)):
			return err
		case !printer.disconnectReported:
			safePrintf(e.stderr, "lost the connection to %s (%v): retrying every second\n", c.Addr.Base.Host, err)
			printer.disconnectReported = true
		}
		if !wakeup.Sleep(e.ctx, reconnectInterval) {
			return nil
		}
	}
}

// isTemporary reports whether a node has returned an error that waiting can fix.
func isTemporary(err error) bool {
	return adminclient.HasCode(err, "unavailable") || adminclient.HasCode(err, "overloaded") ||
		adminclient.HasCode(err, "not_ready") || adminclient.HasCode(err, "too_many_streams")
}

// entryPrinter prints the events of a table watch, and keeps its state across connections.
type entryPrinter struct {
	*tableWatchCmd
	env                *env
	kind               valueType
	lines              []byte // the output that waits for flush
	cursor             string // where a new stream resumes
	receivedEvent      bool   // at least one event has arrived
	listed             bool   // the first listing is complete
	disconnectReported bool   // the current disconnection has been reported
	err                error  // an error that reconnecting would not fix
}

func (p *entryPrinter) handleHeader(header http.Header) { p.kind = valueTypeOf(header) }

func (p *entryPrinter) handleEvent(event adminclient.Event) error {
	p.err = cmp.Or(p.err, p.apply(event))
	p.receivedEvent = true
	p.disconnectReported = false
	return p.err
}

// flush prints the events that have arrived together.
func (p *entryPrinter) flush() error {
	if len(p.lines) > 0 {
		_, err := p.env.stdout.Write(p.lines)
		p.lines, p.err = p.lines[:0], cmp.Or(p.err, err)
	}
	return p.err
}

// apply prints one event and advances the cursor. It ignores unknown event types.
func (p *entryPrinter) apply(event adminclient.Event) error {
	if event.ID != "" || event.Name == "resync" {
		p.cursor = event.ID
	}
	visible := p.listed || !p.ChangesOnly
	switch event.Name {
	case "put", "delete", "expire":
		p.listed = p.listed || p.Name != "" // The listing of one key is its first event.
		var entry tableEntry
		if err := jsonv2.Unmarshal(event.Data, &entry, entryOptions); err != nil {
			return errEventFormat
		}
		if visible {
			return p.printEvent(event, &entry)
		}
	case "resync":
		if visible && p.receivedEvent { // Every prefix watch starts with a resync.
			return p.printEvent(event, nil)
		}
	case "synced":
		p.listed = true
		return p.printEvent(event, nil)
	case "failure":
		failure := new(adminclient.Error)
		if err := json.Unmarshal(event.Data, failure); err != nil {
			return errEventFormat
		}
		if !isTemporary(failure) {
			return failure
		}
		if err := p.flush(); err != nil {
			return err
		}
		safePrintf(p.env.stderr, "the watch is delayed: %v\n", failure)
	}
	return nil
}

// printEvent adds one line to the output. entry is nil for an event without a key.
func (p *entryPrinter) printEvent(event adminclient.Event, entry *tableEntry) (err error) {
	if p.wantsJSON() {
		p.lines, err = appendJSONLine(p.lines, struct {
			Event string `json:"event"`
			*tableEntry
		}{event.Name, entry})
		return err
	}
	b := p.env.now().AppendFormat(p.lines, "15:04:05.000 ")
	if entry == nil {
		b = append(b, event.Name...)
	} else {
		b = entry.appendKey(fmt.Appendf(b, "%-6s ", event.Name))
	}
	if event.Name == "put" {
		b = entry.appendValue(append(b, '\t'), p.kind)
	}
	p.lines = append(b, '\n')
	return nil
}
