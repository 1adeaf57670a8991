package oarlock

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// writeSettingsFile returns the path of a new file, and leaves only the variables that are given as NAME=VALUE.
func writeSettingsFile(t *testing.T, content, variables string) string {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "OARLOCK_") {
			t.Setenv(name, "")
		}
	}
	path := filepath.Join(t.TempDir(), "o.toml")
	for variable := range strings.FieldsSeq(strings.ReplaceAll(variables, "=FILE", "="+path)) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv("OARLOCK_"+name, value)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestMistakeInTheFileIsNamedWithItsLineAndWithoutSecrets(t *testing.T) {
	for content, want := range map[string]string{
		"user = 'a'\npassword = hunter2":           "line 2: ",
		"user = 'a'\r\npassword = 2222":            "line 2: password must be a string",
		"\nendpoint = 'a:1'":                       `line 2: unknown setting "endpoint"`,
		"endpoints = []":                           "line 1: endpoints must be",
		"endpoints = ['a:1', 2]":                   "line 1: endpoints must be",
		"endpoints = 'http://a:hunter2@a:1'":       "line 1: endpoints must be",
		"insecure-skip-tls-verify = 'false'":       "line 1: insecure-skip-tls-verify must be true or false",
		"lineage = 'hunter2'":                      "line 1: lineage must have",
		"[contexts.a]\n\ncert = 'c'":               "line 3: cert needs its key",
		"password = 'hunter2'":                     "line 1: password needs its user",
		"token-file = 't'\nuser = 'a:hunter2'":     "line 2: user and a token",
		"token-file = 't'\ntoken_file = 'u'":       "line 2: token-file is given twice",
		"\n[prod]\nuser = 'a'":                     "line 2: unknown section; write [contexts.prod]",
		"[context.prod]\nuser = 'a'":               "begin each context with",
		"[contexts]\nuser = 'a'":                   "line 2: begin each context with",
		"[contexts.a]\ncontext = 'a'":              "line 2: context must come before",
		"context = 'b'\n[contexts.a]":              `line 1: there is no context "b"; choose one of: a`,
		"user = 'me'\ncontext = 'a'\n[contexts.a]": "line 2: with a default context",
		"[contexts.a]\n[contexts.b]":               "to one of: a, b",
	} {
		path := writeSettingsFile(t, content, "CONFIG=FILE")
		_, err := NewClient(Config{})
		_, message, hasPath := strings.Cut(fmt.Sprint(err), path)
		if !hasPath || !strings.Contains(message, want) || strings.Contains(message, "hunter") || strings.Contains(message, "2222") {
			t.Errorf("%q: got %v, want %q", content, err, want)
		}
	}
}

func TestSettingsOfTheFileGoOnlyToItsEndpoints(t *testing.T) {
	lineage := strings.Repeat("ab", 16)
	content := "\ufeffcontext = 'prod'\r\n[contexts.prod]\r\nendpoints = ['p1:1', 'p2:1']\r\ncacert = 'ca.crt'\r\nuser = 'admin'\r\n" +
		"password_file = '~/secret'\r\nlineage = '" + lineage + "'\r\n[contexts.test]\r\nendpoints = 'https://t1:1, t2:1'\r\ntoken-file = '/token'"
	const prod = "DIR/ca.crt admin /home/me/secret LINEAGE"
	t.Setenv("HOME", "/home/me")
	for _, test := range []struct {
		variables string
		config    Config
		want      string
	}{
		{"", Config{}, "[127.0.0.1:2379]"},
		{"CONFIG=FILE", Config{}, "[p1:1 p2:1] " + prod},
		{"", Config{ConfigFile: "FILE"}, "[p1:1 p2:1] " + prod},
		{"CONFIG=FILE ENDPOINTS=https://P2:1/", Config{}, "[https://P2:1/] " + prod},
		{"CONFIG=FILE ENDPOINTS=other:1", Config{Endpoints: []string{"p2:1"}}, "[p2:1] " + prod},
		{"CONFIG=FILE ENDPOINTS=p1:1,other:1", Config{}, "[p1:1,other:1]"},
		{"CONFIG=FILE ENDPOINTS=http://p1:1", Config{}, "[http://p1:1]"},
		{"CONFIG=FILE ENDPOINTS=t1:1", Config{}, "[https://t1:1] /token"},
		{"CONFIG=FILE CONTEXT=test", Config{}, "[https://t1:1 t2:1] /token"},
		{"CONFIG=FILE CONTEXT=prod ENDPOINTS=p1:1 USER=a:b", Config{Context: "test"}, "[https://t1:1 t2:1] /token"},
		{"CONFIG=FILE CACERT=/ca USER=app:x LINEAGE=1", Config{}, "[p1:1 p2:1] /ca app 1"},
		{"CONFIG=FILE LINEAGE=1", Config{Lineage: "2", TokenFile: "/t"}, "[p1:1 p2:1] DIR/ca.crt /t 2"},
		{"CONFIG=/missing ENDPOINTS=a:1", Config{}, "[a:1] warning"},
		{"CONFIG=/missing", Config{Endpoints: []string{"a:1"}}, "[a:1] warning"},
		{"CONFIG=/missing", Config{}, "error"},
		{"ENDPOINTS=a:1", Config{ConfigFile: "/missing"}, "error"},
		{"CONFIG=FILE", Config{Context: "prod", Endpoints: []string{"t2:1"}}, "error"},
	} {
		path := writeSettingsFile(t, content, test.variables)
		var log strings.Builder
		c := test.config
		c.ConfigFile = strings.Replace(c.ConfigFile, "FILE", path, 1)
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		got := "error"
		if c.readSettings() == nil {
			got = fmt.Sprintln(c.Endpoints, c.CAFile, c.User, c.PasswordFile, c.TokenFile, c.Lineage)
		}
		if log.Len() > 0 {
			got += " warning"
		}
		got = strings.NewReplacer(filepath.Dir(path), "DIR", lineage, "LINEAGE").Replace(strings.Join(strings.Fields(got), " "))
		if got != test.want {
			t.Errorf("%s with %v: got %q, want %q", test.variables, test.config, got, test.want)
		}
	}
}
