package service

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func newClient(grants ...access.Grant) *access.Client {
	policy := access.NewPolicy([]access.Role{{Name: "test", Grants: grants}}, access.Limits{}, access.Limits{})
	c, err := policy.Client(access.Identity{Role: "test"})
	if err != nil {
		panic(err)
	}
	return c
}

func TestAdmitClient_MarksOnlyReadOnlyRoles(t *testing.T) {
	t.Parallel()
	for c, want := range map[*access.Client]bool{
		nil:                                 false,
		newClient(access.Grant{Table: "t"}): true,
		newClient(access.Grant{Table: "t"}, access.Grant{Table: "u", Write: true}): false,
	} {
		in := &incoming{remote: &rpc.Request{}, client: c}
		in.Request = protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{Calls: []protocol.Call{{Attempt: 1}}}}
		if !in.admitClient() || in.ReadOnly != want {
			t.Errorf("got ReadOnly: %t, want an admitted request with %t", in.ReadOnly, want)
		}
	}
}

func TestAdmitClient_CountsTheDecodedRequest(t *testing.T) {
	t.Parallel()
	in := &incoming{client: newClient(access.Grant{Table: "t"})}
	in.Request.Op = protocol.OpGet
	for range protocol.MaxItems {
		in.Request.Keys = append(in.Request.Keys, protocol.Key{Table: "t"})
	}
	in.remote = &rpc.Request{Payload: in.Request.AppendTo(nil)}
	in.admitClient()
	const keyStructBytes = 32
	if held := in.client.Used(access.Bytes); held < protocol.MaxItems*keyStructBytes {
		t.Errorf("%d keys count as %d bytes", protocol.MaxItems, held)
	}
}
