package http

import (
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// checkQuery rejects a query that is malformed, has a parameter that is not allowed, or repeats a
// parameter. Otherwise a typo would produce a plausible but wrong response.
func checkQuery(r *http.Request, allowed []string) error {
	if r.URL.RawQuery == "" || slices.Contains(allowed, "*") {
		return nil
	}
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return codeInvalidParam.errorf("malformed query: encode it as application/x-www-form-urlencoded")
	}
	// Sort the names, so that the error is deterministic.
	for _, name := range slices.Sorted(maps.Keys(q)) {
		switch {
		case !slices.Contains(allowed, name) && len(allowed) == 0:
			return codeInvalidParam.errorf("the parameter %s is unknown: this endpoint takes none", quoted(name))
		case !slices.Contains(allowed, name):
			return codeInvalidParam.errorf("the parameter %s is unknown: this endpoint takes %s",
				quoted(name), strings.Join(allowed, ", "))
		case len(q[name]) > 1:
			return codeInvalidParam.errorf("the parameter %s is given %d times: give it once", name, len(q[name]))
		}
	}
	return nil
}

// quoted truncates and quotes client input for an error message.
func quoted(s string) string {
	const maxLen = 64
	if len(s) > maxLen {
		return strconv.Quote(s[:maxLen]) + "…"
	}
	return strconv.Quote(s)
}

// requiredParam returns a query parameter, or an error if it is missing or empty.
func requiredParam(r *http.Request, name string) (string, error) {
	v := r.URL.Query().Get(name)
	if v == "" {
		return "", codeMissingParam.errorf("the parameter %s is missing: add ?%s=…", name, name)
	}
	return v, nil
}

// pageParams are the query parameters of paginated endpoints.
var pageParams = []string{"offset", "limit"}

// parsePage returns the range [from, to) that the offset and limit parameters select from a list of n
// elements. The default is the whole list.
func parsePage(r *http.Request, n int) (from, to int, err error) {
	offset, err := intParam(r, "offset", 0, math.MaxInt32)
	if err != nil {
		return 0, 0, err
	}
	limit, err := intParam(r, "limit", n, math.MaxInt32)
	if err != nil {
		return 0, 0, err
	}
	from = min(offset, n)
	return from, from + min(limit, n-from), nil
}

// intParam parses a query parameter in the range [0, maxValue]. It returns defaultValue if the
// parameter is absent.
func intParam(r *http.Request, name string, defaultValue, maxValue int) (int, error) {
	if !r.URL.Query().Has(name) {
		return defaultValue, nil
	}
	text := r.URL.Query().Get(name)
	n, err := strconv.ParseUint(text, 10, 31) // 31 bits, so that n fits in an int on every platform
	if err != nil || int(n) > maxValue {
		return 0, codeInvalidParam.errorf("the parameter %s is %s: use a whole number from 0 to %d",
			name, quoted(text), maxValue)
	}
	return int(n), nil
}
