// This file declares the names that the snippets of docs/cache.md use without introducing them.
package snippets

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
)

type User struct{ Name string }

var (
	ck    *clusterkit.ClusterKit
	db    *sql.DB
	users *cache.Cache[User]
)
