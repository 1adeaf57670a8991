package oarlock

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

func TestParseEndpoints(t *testing.T) {
	got, err := parseEndpoints([]string{" a:1, HTTPS://b:2/\r\n[::1]:3", "http://a:1,,https://c"}, "http")
	if want := "[http://a:1 https://b:2 http://[::1]:3 https://c:443]"; err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v, %v, want %s", got, err, want)
	}
}

func TestInvalidConfigNamesTheCause(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing.pem")
	for want, config := range map[string]Config{
		"no address":         {Endpoints: []string{" , "}},
		"brackets":           {Endpoints: []string{"::1:2379"}},
		"1 to 65535":         {Endpoints: []string{"a:70000"}},
		"http:// or":         {Endpoints: []string{"tcp://a:1"}},
		"path":               {Endpoints: []string{"a:1/v1"}},
		"contains a user":    {Endpoints: []string{"http://app:secret@a:1"}},
		"user or a query":    {Endpoints: []string{"http://app:secret,1@a:1"}},
		"2379 by default":    {Endpoints: []string{"10.0.0.1"}},
		"that KeyFile":       {CertFile: "config.go", KeyFile: "-----BEGIN secret"},
		"user or a login":    {User: "app:secret", LoginToken: "secret"},
		"32 hexadecimal":     {Lineage: "abc"},
		"needs a unit":       {SessionTimeout: 10},
		"CertFile and":       {CertFile: "a"},
		missing:              {CAFile: missing},
		"needs a Password":   {User: "app"},
		"needs a User":       {Password: "secret"},
		"not both":           {User: "app", Password: "secret", TokenFile: "a"},
		"characters that no": {LoginToken: "secret\nsecret"},
	} {
		if config.Endpoints == nil {
			config.Endpoints = []string{"a:1"}
		}
		_, err := NewClient(config)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v, want an error with %q", err, want)
		}
		var printed strings.Builder
		fmt.Fprintf(&printed, "%v %+v %#v", config, &config, config)
		slog.New(slog.NewJSONHandler(&printed, nil)).Info("start", "config", config)
		if strings.Contains(printed.String(), "secret") || strings.Contains(printed.String(), "ERROR") {
			t.Errorf("the settings are printed as %s", &printed)
		}
	}
}

func TestEnvironmentIsOnlyForItsOwnEndpoints(t *testing.T) {
	t.Setenv("OARLOCK_ENDPOINTS", "a:1")
	t.Setenv("OARLOCK_USER", "app:pass:word")
	for _, name := range []string{"CACERT", "CERT", "CERT_KEY", "AUTH_JWT_TOKEN", "TOKEN_FILE"} {
		t.Setenv("OARLOCK_"+name, "")
	}
	var config Config
	if err := config.complete(); err != nil || config.Endpoints[0] != "a:1" || config.User != "app" || config.Password != "pass:word" {
		t.Errorf("got %+v, %v", config, err)
	}
	config = Config{Endpoints: []string{"b:1"}}
	if err := config.complete(); err != nil || config.User != "" {
		t.Errorf("got %+v, %v", config, err)
	}
}

func TestReadSecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	for content, want := range map[string]string{"a\n": "a", "\ufeffa\r\n": "a", " a b \n": " a b ", "\n": ""} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readSecret(path, "the password"); got != want || (err != nil) != (want == "") {
			t.Errorf("%q is read as %q, %v", content, got, err)
		}
	}
}

func TestOwnSiteIsTriedFirst(t *testing.T) {
	list := &pb.ListMembersResponse{Header: &pb.Header{MemberId: 3}}
	for i, name := range []string{"a1", "a2", "b1", "b2"} {
		list.Members = append(list.Members, &pb.Member{Id: uint64(i + 1), Site: name[:1], ClientUrls: []string{"http://" + name + ":1"}})
	}
	for given, want := range map[string][]string{
		"a2:1":         {"a2:1", "a1:1", "b1:1", "b2:1"},
		"balancer:1":   {"balancer:1", "b1:1", "b2:1", "a1:1", "a2:1"},
		"https://a2:1": {"a2:1"}, // a client with TLS never falls back to members without it
	} {
		members, err := newMemberSet(&Config{Endpoints: []string{given}})
		if err != nil {
			t.Fatal(err)
		}
		members.learn(list)
		var tried []string
		for range members.count() {
			next := members.next()
			members.noteFailureLocked(next, false)
			tried = append(tried, next.hostPort)
		}
		if !slices.Equal(tried, want) {
			t.Errorf("with %s, the order is %v, want %v", given, tried, want)
		}
	}
}

func TestLastMemberThatAnsweredIsPreferred(t *testing.T) {
	members, err := newMemberSet(&Config{Endpoints: []string{"cut-off:1", "a:1", "b:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer members.close()
	for i, step := range []struct {
		member  string
		answers bool
	}{
		// In a busy cluster, each member answers for a while, and then too slowly.
		{"cut-off:1", false}, {"a:1", true}, {"b:1", true}, {"a:1", true}, {"b:1", true},
		// During an outage, all get their turn.
		{"a:1", false}, {"cut-off:1", false}, {"b:1", false}, {"a:1", false}, {"cut-off:1", false},
	} {
		l, failure := members.open(members.next())
		if failure != nil {
			t.Fatal(failure)
		}
		if l.member.hostPort != step.member {
			t.Fatalf("choice %d is %s, want %s", i, l.member.hostPort, step.member)
		}
		if step.answers {
			l.noteSuccess()
		}
		members.moveTo(l)
		members.fail(l, newError(ErrUnknown, "no answer"))
		members.done(l)
	}
}
