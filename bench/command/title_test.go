package command

import "testing"

func TestTitleOf_HidesCredentials(t *testing.T) {
	got := titleOf([]string{
		"run", "-header", "Authorization: secret", "--header=Cookie: secret", "-url=https://me:secret@h:1/a@b",
		"-header", "@file", "-body", "", "-addr", "h:1",
		"-url", "http://h/{key}?token=secret&to=a@b", "-body", `{"token": "secret"}`, "--body=secret", "-body=@file",
		"-url", "h:1/?secret", "-url", "http://me:secret/x@h", "-header", "secret:x",
		"-addr", "https://secret@h?secret",
	})
	const want = "bench run -header … --header=… -url=https://h:1/… -header @file -body  -addr h:1 " +
		"-url http://h/… -body … --body=… -body=@file -url … -url … -header … -addr https://…@h?…"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
