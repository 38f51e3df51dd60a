package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

const (
	// maxValueInputBytes is the largest body that a node accepts.
	maxValueInputBytes = 8 << 20
	// maxPutAttempts limits how often put starts over because the key has changed since put read it.
	maxPutAttempts = 10
	// maxListedFields limits the fields that an error names.
	maxListedFields = 10
)

// tablePutCmd writes one value.
type tablePutCmd struct {
	tableClient
	Name       string         `arg:"" name:"key" help:"Key to write."`
	Value      *string        `arg:"" optional:"" help:"Text for a table of strings or bytes, and JSON for any other table."`
	File       string         `short:"f" placeholder:"FILE" help:"Read the value from a file, or from standard input if FILE is -."`
	TTL        *time.Duration `name:"ttl" placeholder:"DURATION" help:"Time until the key expires, or 0 for never. Default: the key's setting, or the table's."`
	Replace    bool           `help:"Allow the value to omit fields that the stored value has, which erases them."`
	IfAbsent   bool           `xor:"existence,revision" help:"Write only if the key does not exist."`
	IfExists   bool           `xor:"existence" help:"Write only if the key exists."`
	IfRevision uint64         `xor:"revision" placeholder:"REVISION" help:"Write only if the key has this revision."`
}

// Help implements kong.HelpProvider.
func (*tablePutCmd) Help() string {
	return "The node converts the JSON to the table's Go type and codec, and refuses unknown fields and wrong types. " +
		"It keeps the fields that only a newer program knows, and refuses to erase data that JSON does not show. " +
		"The command also refuses a value that omits a field of the stored one, unless you pass --replace."
}

// Validate implements kong.Validatable.
func (c *tablePutCmd) Validate() error {
	if (c.Value == nil) == (c.File == "") {
		return errors.New("give the value either as an argument or with --file")
	}
	return nil
}

// errKeyChanged means that another client wrote the key between the read and the write of put.
var errKeyChanged = errors.New("the key changes faster than it can be checked for omitted fields: " +
	"pass --replace to skip the check")

// Run writes the value.
func (c *tablePutCmd) Run(e *env) error {
	input, err := c.readInput(e.stdin)
	if err != nil {
		return err
	}
	for range maxPutAttempts {
		if err = c.put(e.ctx, input); !errors.Is(err, errKeyChanged) {
			break
		}
	}
	if err != nil {
		return err
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, map[string]string{"table": c.Table, "key": c.Name})
	}
	safePrintf(e.stdout, "Stored %q.\n", c.Name)
	return nil
}

func (c *tablePutCmd) readInput(stdin io.Reader) ([]byte, error) {
	if c.Value != nil {
		return []byte(*c.Value), nil
	}
	source := stdin
	if c.File != "-" {
		file, err := os.Open(c.File)
		if err != nil {
			return nil, err
		}
		defer func() { _ = file.Close() }() // opened read-only
		source = file
	}
	input, err := io.ReadAll(io.LimitReader(source, maxValueInputBytes+1))
	if len(input) > maxValueInputBytes {
		return nil, errors.New("the input has more than 8 MiB: a stored value has at most 1 MiB")
	}
	return input, err
}

// put reads the key to learn the table's type and the stored fields, and then writes it.
func (c *tablePutCmd) put(ctx context.Context, input []byte) error {
	stored, kind, readErr := c.getEntry(ctx, c.Name)
	checksFields := kind == typeJSON && !c.Replace && !c.IfAbsent
	// A role that may only write still learns the type.
	if readErr != nil && (kind == "" || checksFields || !adminclient.HasCode(readErr, "denied")) {
		return readErr
	}
	body, err := encodeValue(input, kind)
	if err != nil {
		return err
	}
	if checksFields && stored != nil {
		if err := checkOmittedFields(stored.Value, body); err != nil {
			return err
		}
	}
	if checksFields && stored == nil && c.IfExists {
		// A write could find a key that was created since the read, and erase fields that this command has not checked.
		return missingKeyError(c.Name)
	}

	header := http.Header{"Content-Type": {"application/json"}}
	switch {
	case c.IfRevision != 0:
		header.Set("If-Match", entityTag(c.IfRevision))
	case checksFields && stored != nil:
		header.Set("If-Match", entityTag(stored.Revision))
	case c.IfExists:
		header.Set("If-Match", "*")
	case c.IfAbsent, checksFields:
		header.Set("If-None-Match", "*")
	}
	query := url.Values{"key": {c.Name}}
	if c.TTL != nil {
		query.Set("ttl", c.TTL.String())
	}
	_, err = c.call(ctx, http.MethodPut, query, body, header, nil)
	switch {
	case !adminclient.HasCode(err, "condition_failed"):
		return explainWriteError(err)
	case c.IfAbsent:
		return fmt.Errorf("the key %q exists: nothing was written", c.Name)
	case c.IfRevision != 0:
		return fmt.Errorf("the key %q does not have revision %d: nothing was written", c.Name, c.IfRevision)
	case c.IfExists && !checksFields:
		return missingKeyError(c.Name)
	}
	return errKeyChanged
}

// missingKeyError is the error of a write whose --if-exists does not hold.
func missingKeyError(key string) error {
	return fmt.Errorf("the key %q does not exist: nothing was changed", key)
}

// encodeValue returns the JSON form of the user's input. JSON is text, which may have a byte order mark or be in
// UTF-16. For a table of strings or bytes, the input is the value, and stays exactly as it is.
func encodeValue(input []byte, kind valueType) (_ []byte, err error) {
	if kind == typeJSON {
		if input, err = io.ReadAll(setting.Decode(bytes.NewReader(input))); err != nil {
			return nil, err
		}
	}
	switch {
	case kind == typeBytes:
		return json.Marshal(input)
	case !utf8.Valid(input): // JSON would replace the invalid bytes.
		return nil, errors.New("the value is not UTF-8: convert UTF-16 or Latin-1 text, for example with iconv. " +
			"Only a table of []byte accepts binary data from this command")
	case kind == typeString:
		return json.Marshal(string(input))
	}
	if err := json.Unmarshal(input, new(json.RawMessage)); err != nil {
		return nil, fmt.Errorf(`the table needs a JSON value: %w: "clusterkit table scan" shows examples`, err)
	}
	return input, nil
}

// checkOmittedFields returns an error if the JSON value updated lacks fields that hold data in stored.
func checkOmittedFields(stored, updated []byte) error {
	fields := omittedFields("", parseJSON(stored), parseJSON(updated))
	if len(fields) == 0 {
		return nil
	}
	list := strings.Join(fields[:min(len(fields), maxListedFields)], ", ")
	if len(fields) > maxListedFields {
		list += fmt.Sprintf(" and %d more", len(fields)-maxListedFields)
	}
	return fmt.Errorf("the value omits %s, which the write would erase: add them, or pass --replace", list)
}

// parseJSON returns the generic form of a JSON value, or nil if there is none.
func parseJSON(data []byte) (value any) {
	decoder := json.NewDecoder(strings.NewReader(string(data)))
	decoder.UseNumber()        // A float64 cannot hold every number.
	_ = decoder.Decode(&value) // The node refuses invalid JSON, and a stored value without a JSON form.
	return value
}

// omittedFields returns the paths of the object members that hold data in stored and are absent in updated.
// It compares the elements of arrays by position. An explicit null clears a field on purpose, but a null in
// place of the whole value does not.
func omittedFields(path string, stored, updated any) (paths []string) {
	if updated == nil && path != "" {
		return nil
	}
	switch stored := stored.(type) {
	case map[string]any:
		members, _ := updated.(map[string]any)
		for _, name := range sortedKeys(stored) {
			member, present := members[name]
			if present {
				paths = append(paths, omittedFields(path+"."+name, stored[name], member)...)
			} else if holdsData(stored[name]) {
				paths = append(paths, path+"."+name)
			}
		}
	case []any:
		elements, _ := updated.([]any)
		for i := range min(len(stored), len(elements)) {
			paths = append(paths, omittedFields(fmt.Sprintf("%s[%d]", path, i), stored[i], elements[i])...)
		}
	}
	return paths
}

// holdsData reports whether a JSON value differs from those that an omitted field gets.
func holdsData(value any) bool {
	switch value := value.(type) {
	case map[string]any:
		return len(value) > 0
	case []any:
		return len(value) > 0
	}
	return !slices.Contains([]any{nil, false, "", json.Number("0")}, value)
}
