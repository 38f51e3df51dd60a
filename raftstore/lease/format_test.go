package lease

import (
	"bytes"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestFrames_MatchTheGoldenFiles(t *testing.T) {
	t.Parallel()
	node := Incarnation{UUID: "u-1", Number: 7}
	var messages [][]byte
	for _, want := range []frame{
		{kind: frameHello, node: node},
		{kind: frameReverseDial, node: node},
		{kind: framePing, term: 1, round: 2, duration: time.Second},
		{kind: framePong, term: 1, round: 2, request: 3, duration: time.Millisecond},
		{kind: frameGrant, request: 3, registration: 4, duration: time.Second},
		{kind: frameReport, term: 1, duration: time.Millisecond},
		{kind: framePing, term: 1, round: 2, duration: time.Second, padded: true},
	} {
		encoded := want.append(nil)
		if got, err := newFrameReader(bytes.NewReader(encoded)).next(); got != want || err != nil {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
		// Only the length of the padding matters.
		messages = append(messages, bytes.Replace(encoded, padding[:], make([]byte, paddingBytes), 1))
	}
	golden.Binary(t, "testdata/v5-frames.golden", messages...)
	golden.Constants(t, "testdata/v5-kinds.golden", "message.go", "frame")
}
