package gin

import (
	"io"
	"net/http"
	"testing"

	"github.com/gin-gonic/gin"

	"github.com/skshohagmiah/clusterkit/examples/internal/routetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestGin_OwnerAndOtherNodeRespondAlike(t *testing.T) {
	gin.SetMode(gin.ReleaseMode)
	gin.DefaultWriter, gin.DefaultErrorWriter = io.Discard, io.Discard
	bubble.Test(t, func(t *testing.T) {
		routetest.Compare(t, func(route http.Handler) http.Handler {
			router := gin.Default()
			router.Use(func(c *gin.Context) {
				for _, param := range c.Params {
					c.Request.Pattern += "/{" + param.Key + "}"
					c.Request.SetPathValue(param.Key, param.Value)
				}
			})
			router.Any("/rooms/:room/:action", gin.WrapH(route))
			router.POST("/grpc.health.v1.Health/*method", gin.WrapH(route))
			return router
		})
	})
}
