// This file keeps the replacement sources, which compile only in earlier commits, out of the bench module.
module github.com/skshohagmiah/clusterkit/bench/baseline

go 1.26.0
