package command

import "testing"

func TestTitleOf_HidesCredentials(t *testing.T) {
	got := titleOf([]string{
		"run", "-header", "Authorization: secret", "--header=Cookie: secret", "-url=https://me:secret@h:1/a@b",
		"-header", "@file", "-body", "", "-addr", "h:1",
		"-url", "http://h/{key}?token=secret&to=a@b", "-body", `{"token": "secret"}`, "--body=secret", "-body=@file",
	})
	const want = "bench run -header Authorization:… --header=Cookie:… -url=https://…@h:1/a@b " +
		"-header @file -body  -addr h:1 -url http://h/{key}?… -body … --body=… -body=@file"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
