#!/usr/bin/env bash
# Creates a bare repository that stands in for GitHub in tests. It has no tags. Its branch main has the history of this
# checkout, and then one commit with the working tree. It borrows this checkout's objects, and changes nothing here.
# usage: origin.sh ABSOLUTE_DIRECTORY
set -euo pipefail
cd "$(dirname "$0")/.."

origin=${1:?pass the directory of the new repository}
if [ "$(git rev-parse --is-shallow-repository)" = true ]; then
	echo 'this clone is shallow, but the nested modules require an earlier commit; run "git fetch --unshallow"' >&2
	exit 1
fi
head=$(git rev-parse HEAD)
objects=$(git rev-parse --path-format=absolute --git-path objects)
# With a fixed date, the same files get the same version, so a second test finds them in Go's build cache.
date="$(($(git log -1 --no-show-signature --format=%ct) + 1)) +0000"

export GIT_CONFIG_GLOBAL=/dev/null GIT_AUTHOR_DATE=$date GIT_COMMITTER_DATE=$date
git init -q --bare --initial-branch=main "$origin"
echo "$objects" >"$origin/objects/info/alternates"
export GIT_DIR=$origin GIT_WORK_TREE=. GIT_INDEX_FILE=$origin/index
git reset -q "$head"
git add -A
git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m "the working tree"
