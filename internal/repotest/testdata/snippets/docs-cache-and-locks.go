// This file declares the names that the snippets of docs/cache-and-locks.md use without introducing them.
package snippets

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

type User struct{ Name string }

var (
	ck          *clusterkit.ClusterKit
	db          *sql.DB
	users       *cache.Cache[User]
	writeReport func(context.Context, uint64) error
)
