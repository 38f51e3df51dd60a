package tablehttp

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

func TestServeHTTP_TellsNoEffectFromAnUnknownOutcome(t *testing.T) {
	for err, want := range map[error]int{
		tableerr.Outcome(true, tableerr.ErrFull):          504,
		tableerr.Outcome(false, tableerr.ErrFull):         507,
		tableerr.Outcome(false, tableerr.ErrOverloaded):   429,
		tableerr.Outcome(false, context.DeadlineExceeded): 503,
		errors.New("other"):                               500,
	} {
		recorder := httptest.NewRecorder()
		writeError(recorder, err)
		if recorder.Code != want || (recorder.Header().Get("Retry-After") != "") != (want == 429 || want == 503) {
			t.Errorf("%v: got %d with the headers %v, want %d", err, recorder.Code, recorder.Header(), want)
		}
	}
}

func TestErrors_AreDocumented(t *testing.T) {
	document, err := os.ReadFile("../../../http/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, known := range httpErrors {
		if row := fmt.Sprintf("| %d | `%s` |", known.status, known.code); !strings.Contains(string(document), row) {
			t.Errorf("the documentation lacks the row %s", row)
		}
	}
}
