package workload

import (
	"io"
	"strings"
	"testing"
)

func TestTemplate_EscapesTheKeyForItsPlace(t *testing.T) {
	const key = `a/b c&"<é`
	for _, test := range []struct{ method, url, header, body, want string }{
		{url: "http://h/é/{key}?k={key}&x=1",
			want: "GET h /%C3%A9/a%2Fb%20c&%22%3C%C3%A9?k=a%2Fb+c%26%22%3C%C3%A9&x=1 [] "},
		{url: "http://h", body: `{"k":"{key}"}`, want: `POST h / [application/json] {"k":"a/b c\u0026\"\u003cé"}`},
		{method: "PUT", url: "http://h", body: "{key} 1", want: `PUT h / [text/plain; charset=utf-8] a/b c&"<é 1`},
		{url: "http://h", header: "content-type: application/x-www-form-urlencoded", body: "k={key}",
			want: "POST h / [application/x-www-form-urlencoded] k=a%2Fb+c%26%22%3C%C3%A9"},
		{url: "http://h", header: "Content-Type: text/xml", body: "<k>{key}</k>",
			want: "POST h / [text/xml] <k>a/b c&amp;&#34;&lt;é</k>"},
		{url: "http://h", header: "Content-Type: {key}", want: `GET h / [a/b c&"<é] `},
		{url: "http://h?{key}", header: "Host: other", want: "GET other /?a%2Fb+c%26%22%3C%C3%A9 [] "},
	} {
		headers := strings.FieldsFunc(test.header, func(r rune) bool { return r == '\n' })
		template, err := NewTemplate(test.method, test.url, headers, test.body)
		if err != nil || !template.HasKey() {
			t.Fatalf("%+v: got error %v, want a template with a key", test, err)
		}
		r, err := template.Request(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(r.Body)
		parts := []string{r.Method, r.Host, r.URL.RequestURI(), "[" + r.Header.Get("Content-Type") + "]", string(body)}
		if got := strings.Join(parts, " "); err != nil || got != test.want {
			t.Errorf("got error %v and\n%s\nwant\n%s", err, got, test.want)
		}
	}
}

func TestNewTemplate_RefusesBadInput(t *testing.T) {
	for _, test := range []struct{ method, url, header, want string }{
		{"GET", "localhost:8080/add", "A: b", "the URL is invalid"},
		{"GET", "ftp://h", "A: b", "the URL is invalid"},
		{"GET", "http://:80", "A: b", "the URL is invalid"},
		{"GET", "http://user:secret@h:port/", "A: b", "the URL is invalid"},
		{"GET", "http://{key}.h/", "A: b", "before its path"},
		{"GET", "http://h/{id}", "A: b", "unknown placeholder {id}"},
		{"GET", "http://h/?a=b c", "A: b", "a space"},
		{"GET", "http://h/#{key}", "A: b", "%23"},
		{"post", "http://h", "A: b", "in capitals"},
		{"GET /", "http://h", "A: b", "the method"},
		{"GET", "http://h", "Bearer secret", "header 1"},
		{"GET", "http://h", "A b: secret", "header 1"},
		{"GET", "http://h", "A: secret\r\nB: c", "header 1"},
	} {
		_, err := NewTemplate(test.method, test.url, []string{test.header}, "")
		if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
