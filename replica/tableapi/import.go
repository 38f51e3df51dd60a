package tableapi

// The limits of POST /tables/{table}/import, whose body has one entry in each line.
const (
	// MaxImportLineBytes limits a line. That is enough for a string of 1 MiB in which JSON escapes every byte.
	MaxImportLineBytes = 8 << 20
	// MaxImportBytes and MaxImportLines limit a body.
	MaxImportBytes = 16 << 20
	MaxImportLines = 64 << 10
)

// ImportCounts counts the lines of an import by their outcome. It omits blank lines.
type ImportCounts struct {
	// Imported lines have been written, or replaced by a later line with the same key.
	Imported int `json:"imported"`
	// Present lines needed no write, because their key already had that value.
	Present int `json:"present"`
	// Left lines have not been imported, because their key keeps another value.
	Left int `json:"left"`
}

// ImportResult is the response of POST /tables/{table}/import. The first line of the body has the number 1.
type ImportResult struct {
	ImportCounts
	// LeftLines has the lines that Left counts, in their order.
	LeftLines []LeftLine `json:"left_lines,omitempty"`
	// Refused is the first invalid line, or nil. The node has handled all lines before it, and none after it.
	Refused *RefusedLine `json:"refused,omitempty"`
}

// LeftLine is a line whose key keeps another value.
type LeftLine struct {
	Line int    `json:"line"`
	Key  string `json:"key"`
	// KeyBase64 has the exact bytes of a key that is not UTF-8.
	KeyBase64 []byte `json:"key_base64,omitempty"`
	// Reason says why the import could not overwrite the value. It is empty unless the request has asked for that.
	Reason string `json:"reason,omitempty"`
}

// RefusedLine is a line that cannot be imported, with the code and the message of an error of the API.
type RefusedLine struct {
	Line    int    `json:"line"`
	Code    string `json:"code"`
	Message string `json:"message"`
}
