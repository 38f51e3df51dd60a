package tablehttp

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// preconditions holds the lists of entity tags in If-Match and If-None-Match (RFC 9110, section 13.1). Its text is part
// of the stored hash of a request with an Idempotency-Key.
//
// Unlike in the RFC, If-Match takes a weak tag. Only a proxy makes our tags weak, and the revision in one still
// identifies the value exactly.
type preconditions struct {
	match, noneMatch string
}

// emptyList stands for an empty If-Match, which must not make the request unconditional.
const emptyList = `""`

func preconditionsOf(r *http.Request) preconditions {
	p := preconditions{
		match:     strings.Join(r.Header.Values("If-Match"), ","),
		noneMatch: strings.ReplaceAll(strings.Join(r.Header.Values("If-None-Match"), ","), `W/"`, `"`),
	}
	if p.match == "" && len(r.Header.Values("If-Match")) > 0 {
		p.match = emptyList
	}
	return p
}

// validate refuses the conditions of a write if one of them does not depend on the key.
func (p preconditions) validate() error {
	return cmp.Or(validateTags("If-Match", p.match), validateTags("If-None-Match", p.noneMatch))
}

// possibleTag matches "*" and the entity tag of any revision.
var possibleTag = regexp.MustCompile(`^(?:\*|"[1-9]\d*")$`)

// validateTags refuses a list that no value can ever match. With status 412, a client would read and retry forever.
func validateTags(header, list string) error {
	if list == "" || slices.ContainsFunc(splitTags(list), possibleTag.MatchString) {
		return nil
	}
	if list == emptyList {
		list = "empty"
	}
	return fmt.Errorf("%w: %s is %.100s, which no key can match: send the ETag of a GET with its quotes, or * "+
		"without quotes. If a proxy changes or removes the ETag, send the revision of GET ?entry=true in quotes",
		tableerr.ErrInvalid, header, list)
}

func (p preconditions) check(state *combiner.State) error {
	if p.match != "" && (!state.Exists || !matchesTag(p.match, state.Revision)) {
		return fmt.Errorf("%w: the key does not match If-Match: read it again", tableerr.ErrConditionFailed)
	}
	if state.Exists && matchesTag(p.noneMatch, state.Revision) {
		return fmt.Errorf("%w: the key matches If-None-Match", tableerr.ErrConditionFailed)
	}
	return nil
}

// matchesTag reports whether a list of entity tags names an existing value. Its revision is 0 if it has none yet.
func matchesTag(list string, revision uint64) bool {
	tags := splitTags(list)
	return slices.Contains(tags, "*") || (revision != 0 && slices.Contains(tags, entityTag(revision)))
}

// splitTags returns the tags of a list, without the changes of a proxy.
func splitTags(list string) (tags []string) {
	if list == "" {
		return nil
	}
	for tag := range strings.SplitSeq(list, ",") {
		tags = append(tags, netutil.OriginalETag(strings.TrimSpace(tag)))
	}
	return tags
}

func entityTag(revision uint64) string { return `"` + strconv.FormatUint(revision, 10) + `"` }
