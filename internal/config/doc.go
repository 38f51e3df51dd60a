// Package config turns clusterkit.Options into the immutable configuration of a node. [New] fills
// in the defaults and validates every field. Each error names the field and how to fix it.
//
// The package also decides which addresses a node may advertise and dial; see [Allowed].
// New uses neither the network nor the disk.
package config
