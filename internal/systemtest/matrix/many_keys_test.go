package matrix

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/skshohagmiah/clusterkit"
)

// The feature "many-keys" writes and reads through the HTTP calls for many keys. Each request also has sharedKey, whose
// partition may fail alone. The ledger then checks that the result of the call's own key is true.

const sharedKey = "shared"

func declareManyKeys(p process) app {
	a := declareTables(p).(*tablesApp)
	a.usesManyKeys = true
	return a
}

// keyResult is the result of one key.
type keyResult struct {
	Key, Value, Outcome string
	Missing             bool
	Error               struct{ Message string }
}

// sendMany serves a request for sharedKey and another key, and returns the result of the latter.
func (a *tablesApp) sendMany(ctx context.Context, method, body string) keyResult {
	response := httptest.NewRecorder()
	a.entries.ServeHTTP(response, httptest.NewRequestWithContext(ctx, method, "/?many=true", strings.NewReader(body)))
	var document struct{ Results []keyResult }
	if err := json.Unmarshal(response.Body.Bytes(), &document); err != nil || len(document.Results) != 2 {
		a.t.Errorf("%s %s: got status %d and %s, want two results", method, body, response.Code, response.Body)
		return keyResult{}
	}
	shared, own := document.Results[0], document.Results[1]
	if hasFailed := shared.Error.Message+own.Error.Message != ""; hasFailed == (response.Code == http.StatusOK) {
		a.t.Errorf("%s %s: status %d contradicts %s", method, body, response.Code, response.Body)
	}
	return own
}

func (a *tablesApp) writeAmongMany(ctx context.Context, key string) error {
	result := a.sendMany(ctx, http.MethodPut, fmt.Sprintf(`{%q:%[1]q,%q:%[2]q}`, sharedKey, key))
	switch result.Outcome {
	case "written":
		return nil
	case "refused":
		return fmt.Errorf("%w: %s", clusterkit.ErrUnavailable, result.Error.Message)
	}
	return fmt.Errorf("%w: %s", clusterkit.ErrUnknown, result.Error.Message)
}

func (a *tablesApp) readAmongMany(ctx context.Context, key string) (bool, error) {
	result := a.sendMany(ctx, http.MethodPost, fmt.Sprintf(`[%q,%q]`, sharedKey, key))
	if result.Error.Message != "" {
		return false, errors.New(result.Error.Message)
	}
	return !result.Missing && result.Value == key, nil
}
