package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// fieldPaths lists the fields of a struct, and those of the structs of this module in it.
func fieldPaths(prefix string, t reflect.Type) (paths []string) {
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || !strings.Contains(t.PkgPath(), "clusterkit") {
		return nil
	}
	for field := range t.Fields() {
		paths = append(append(paths, prefix+field.Name), fieldPaths(prefix+field.Name+".", field.Type)...)
	}
	return paths
}

func TestDescribe_ClassifiesEveryOption(t *testing.T) {
	t.Parallel()
	omitted := strings.Fields(`Logger Registerer TracerProvider Network Clock TLS.CA TLS.Cert TLS.Key`)
	shownInParent := strings.Fields(`TLS.Domain TLS.HTTP
		Config.ClusterName Config.PartitionCount Config.ReplicationFactor Config.Buckets
		ClientLimits.Connections ClientLimits.Watches ClientLimits.Bytes
		TotalClientLimits.Connections TotalClientLimits.Watches TotalClientLimits.Bytes`)
	described := (&Config{}).Describe()
	for _, path := range fieldPaths("", reflect.TypeFor[Options]()) {
		_, isDescribed := described[path]
		isCounted := strings.HasPrefix(path, "Roles.")
		if !isDescribed && !isCounted && !slices.Contains(omitted, path) && !slices.Contains(shownInParent, path) {
			t.Errorf("Options.%s is not classified: add it to Describe if it can never hold a secret or data, "+
				"and otherwise to the omitted options of this test", path)
		}
	}
}
