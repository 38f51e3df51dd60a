module github.com/skshohagmiah/clusterkit/examples/interop/gin

go 1.26.0

require (
	github.com/gin-gonic/gin v1.13.0
	github.com/skshohagmiah/clusterkit v0.1.0
	github.com/skshohagmiah/clusterkit/examples v0.1.0
)

replace (
	github.com/skshohagmiah/clusterkit => ../../../
	github.com/skshohagmiah/clusterkit/examples => ../../
)
