package oarlock

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

var lineagePattern = regexp.MustCompile(`^[0-9a-fA-F]{32}$`)

// readSettings completes the program's settings from the variables, and then from the settings file.
func (c *Config) readSettings() error {
	path := cmp.Or(c.ConfigFile, os.Getenv("OARLOCK_CONFIG"))
	if path == "" && c.Context != "" {
		return errors.New("a Context needs a ConfigFile or OARLOCK_CONFIG")
	}
	// With a context from the program, the variables may describe another cluster.
	usesVariables := len(c.Endpoints) == 0 && c.Context == ""
	if usesVariables {
		c.readEnvironment()
	}

	if path != "" {
		cluster, err := c.chooseFromFile(path)
		isNeeded := len(c.Endpoints) == 0 || c.ConfigFile != "" || c.Context != ""
		switch {
		case err != nil && isNeeded:
			return err
		case err != nil:
			// The variable may be meant for the command line only.
			c.logger().Warn("oarlock: ignoring the file that OARLOCK_CONFIG names", "error", err)
		case cluster != nil:
			c.completeFrom(cluster, usesVariables)
		case c.ConfigFile != "":
			c.logger().Warn("oarlock: the settings file is not used, because the endpoints name another cluster", "file", path)
		}
	}
	if len(c.Endpoints) == 0 {
		c.Endpoints = []string{defaultEndpoint}
	}
	return nil
}

func (c *Config) readEnvironment() {
	if endpoints := strings.TrimSpace(os.Getenv("OARLOCK_ENDPOINTS")); endpoints != "" && !isHiddenByTest(endpoints) {
		c.Endpoints = []string{endpoints}
	}
	c.Lineage = cmp.Or(c.Lineage, strings.TrimSpace(os.Getenv("OARLOCK_LINEAGE")))
	if !c.hasTLS() {
		c.CAFile = os.Getenv("OARLOCK_CACERT")
		c.CertFile = os.Getenv("OARLOCK_CERT")
		c.KeyFile = os.Getenv("OARLOCK_CERT_KEY")
	}
	if c.hasLogin() {
		return
	}
	c.User = os.Getenv("OARLOCK_USER")
	c.readPasswordVariables()
	c.LoginToken = os.Getenv("OARLOCK_AUTH_JWT_TOKEN")
	c.TokenFile = os.Getenv("OARLOCK_TOKEN_FILE")
}

// readPasswordVariables finds the password of a user who has none yet.
func (c *Config) readPasswordVariables() {
	if c.Password != "" || c.PasswordFile != "" {
		return
	}
	c.User, c.Password, _ = strings.Cut(c.User, ":")
	if c.User != "" && c.Password == "" {
		c.Password = os.Getenv("OARLOCK_PASSWORD")
		c.PasswordFile = os.Getenv("OARLOCK_PASSWORD_FILE")
	}
}

func (c *Config) hasLogin() bool {
	return cmp.Or(c.User, c.Password, c.PasswordFile, c.LoginToken, c.TokenFile) != ""
}

// chooseFromFile returns the cluster of the settings file that is meant, or nil if the endpoints are those of another cluster.
func (c *Config) chooseFromFile(path string) (*clusterSettings, error) {
	file, err := loadSettingsFile(path)
	if err != nil {
		return nil, err
	}
	requested := cmp.Or(c.Context, strings.TrimSpace(os.Getenv("OARLOCK_CONTEXT")))
	chosen := file.unnamed
	name := cmp.Or(requested, file.defaultContext)
	if name != "" {
		if chosen = file.contexts[name]; chosen == nil {
			return nil, fmt.Errorf("%s: %s", file.path, file.missingContext(name))
		}
	}

	isChosen := name != "" || !chosen.isEmpty()
	switch {
	case isChosen && chosen.asListed(c.Endpoints) != nil:
		return chosen, nil
	case len(c.Endpoints) == 0 && len(file.contexts) > 0:
		return nil, fmt.Errorf("%s: no context is the default; set Context or OARLOCK_CONTEXT to one of: %s", file.path, file.contextNames())
	case requested != "":
		return nil, fmt.Errorf("%s: the endpoints have an address that the context %q lacks", file.path, requested)
	}

	var fitting []*clusterSettings
	for _, cluster := range file.contexts {
		if cluster.asListed(c.Endpoints) != nil {
			fitting = append(fitting, cluster)
		}
	}
	if len(fitting) == 1 {
		return fitting[0], nil
	}
	return nil, nil
}

// asListed returns the given endpoints as the cluster lists them, or all of its endpoints if none are given. It returns nil if one
// is not among them. An endpoint with another scheme is another endpoint: a password that is meant for TLS must not go without it.
func (s *clusterSettings) asListed(given []string) (found []string) {
	listed := s.endpoints
	if len(listed) == 0 {
		listed = []string{defaultEndpoint}
	}
	if len(given) == 0 {
		return listed
	}
	scheme := "http://"
	if s.insecure || s.texts["cacert"] != "" || s.texts["cert"] != "" {
		scheme = "https://"
	}
	plain := func(text string) string { return strings.ToLower(strings.TrimRight(text, "/")) }

	for _, word := range splitEndpoints(strings.Join(given, ",")) {
		i := slices.IndexFunc(listed, func(url string) bool {
			if !strings.Contains(url, "://") {
				url = scheme + url
			}
			_, address, _ := strings.Cut(plain(url), "://")
			return plain(word) == plain(url) || plain(word) == address
		})
		if i < 0 {
			return nil
		}
		if !strings.Contains(word, "://") {
			word = listed[i]
		}
		found = append(found, word)
	}
	return found
}

// completeFrom takes what neither the program nor the variables have set.
func (c *Config) completeFrom(cluster *clusterSettings, usesVariables bool) {
	texts := cluster.texts
	c.Endpoints = cluster.asListed(c.Endpoints)
	c.Lineage = cmp.Or(c.Lineage, texts["lineage"])
	if c.TLS == nil {
		if cluster.insecure && c.CAFile == "" {
			c.TLS = &tls.Config{InsecureSkipVerify: true}
		}
		c.CAFile = cmp.Or(c.CAFile, texts["cacert"])
		if c.CertFile == "" && c.KeyFile == "" {
			c.CertFile = texts["cert"]
			c.KeyFile = texts["cert-key"]
		}
	}
	if c.hasLogin() {
		return
	}
	c.User = texts["user"]
	c.Password = texts["password"]
	c.PasswordFile = texts["password-file"]
	c.LoginToken = texts["auth-jwt-token"]
	c.TokenFile = texts["token-file"]
	if usesVariables {
		c.readPasswordVariables()
	}
}
