package main

import (
	"crypto/rand"
	"encoding/base64"
)

// gossipKeyBytes is the size of an AES-256 key.
const gossipKeyBytes = 32

// keysCmd groups the commands for gossip encryption keys.
type keysCmd struct {
	Generate keysGenerateCmd `cmd:"" help:"Print a new random key for Security.GossipKeys."`
}

type keysGenerateCmd struct{}

// Run prints a random 256-bit key in base64.
func (c *keysGenerateCmd) Run(e *env) error {
	key := make([]byte, gossipKeyBytes)
	_, _ = rand.Read(key) // never fails
	safePrintf(e.stdout, "%s\n", base64.StdEncoding.EncodeToString(key))
	return nil
}
