package oarlock

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// textSettings are the names of the settings with a string. Those with true are paths.
var textSettings = map[string]bool{
	"cacert": true, "cert": true, "cert-key": true, "password-file": true, "token-file": true,
	"user": false, "password": false, "auth-jwt-token": false, "lineage": false,
}

// clusterSettings has the settings of one cluster in the settings file.
type clusterSettings struct {
	endpoints []string
	insecure  bool
	// texts has the textSettings that are not empty. Paths are absolute.
	texts map[string]string
}

func (s *clusterSettings) isEmpty() bool { return len(s.endpoints)+len(s.texts) == 0 && !s.insecure }

// settingsFile is the content of the command line's settings file.
type settingsFile struct {
	path string
	// unnamed has the settings outside of any context. Contexts do not inherit them.
	unnamed        *clusterSettings
	defaultContext string
	contexts       map[string]*clusterSettings

	metadata toml.MetaData
}

type settingsTable = map[string]toml.Primitive

// loadSettingsFile reads the file. Its errors never quote a value, which may be a secret.
func loadSettingsFile(path string) (*settingsFile, error) {
	content, err := readFile(path, "the settings file")
	if err != nil {
		return nil, err
	}
	f := &settingsFile{contexts: map[string]*clusterSettings{}}
	if f.path, err = filepath.Abs(path); err != nil {
		return nil, err
	}
	var table settingsTable
	if f.metadata, err = toml.Decode(string(content), &table); err != nil {
		return nil, f.mistake(err, `this is not valid TOML; write each setting once, as NAME = "TEXT"`)
	}

	contexts, hasContexts := table["contexts"]
	defaultContext, hasDefault := table["context"]
	delete(table, "contexts")
	delete(table, "context")
	if f.unnamed, err = f.readCluster(table); err != nil {
		return nil, err
	}
	if hasContexts {
		if err := f.readContexts(contexts); err != nil {
			return nil, err
		}
	}
	if hasDefault {
		return f, f.readDefaultContext(defaultContext)
	}
	return f, nil
}

func (f *settingsFile) readContexts(value toml.Primitive) error {
	contexts, err := f.table(value)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(contexts)) {
		table, err := f.table(contexts[name])
		if err != nil {
			return err
		}
		if f.contexts[name], err = f.readCluster(table); err != nil {
			return err
		}
	}
	return nil
}

func (f *settingsFile) readDefaultContext(value toml.Primitive) error {
	name, isText := f.decode(value).(string)
	if !isText {
		return f.mistakeAt(value, "context must be a string in quotes; begin each context with a line [contexts.NAME]")
	}
	if name == "" {
		return nil
	}
	if f.contexts[name] == nil {
		return f.mistakeAt(value, f.missingContext(name))
	}
	if !f.unnamed.isEmpty() {
		return f.mistakeAt(value, "with a default context, the settings outside of [contexts.NAME] would never be used")
	}
	f.defaultContext = name
	return nil
}

func (f *settingsFile) missingContext(name string) string {
	if len(f.contexts) == 0 {
		return fmt.Sprintf("there is no context %q; add a section [contexts.%s]", name, name)
	}
	return fmt.Sprintf("there is no context %q; choose one of: %s", name, f.contextNames())
}

func (f *settingsFile) contextNames() string {
	return strings.Join(slices.Sorted(maps.Keys(f.contexts)), ", ")
}

func (f *settingsFile) readCluster(table settingsTable) (*clusterSettings, error) {
	settings := &clusterSettings{texts: map[string]string{}}
	byName := settingsTable{}
	for _, key := range slices.Sorted(maps.Keys(table)) {
		name := strings.ReplaceAll(key, "_", "-")
		if _, isRepeated := byName[name]; isRepeated {
			return nil, f.mistakeAt(table[key], name+" is given twice")
		}
		byName[name] = table[key]
		if err := settings.set(name, f.decode(table[key]), filepath.Dir(f.path)); err != nil {
			return nil, f.mistakeAt(table[key], err.Error())
		}
	}

	has := func(name string) bool { return settings.texts[name] != "" }
	for _, rule := range []struct {
		name     string
		isBroken bool
		cause    string
	}{
		{"cert", !has("cert-key"), "needs its key: add cert-key"},
		{"cert-key", !has("cert"), "needs its certificate: add cert"},
		{"password", !has("user"), "needs its user: add user"},
		{"password-file", !has("user"), "needs its user: add user"},
		{"password", has("password-file"), "and password-file exclude each other"},
		{"token-file", has("auth-jwt-token"), "and auth-jwt-token exclude each other"},
		{"user", has("auth-jwt-token") || has("token-file"), "and a token exclude each other"},
	} {
		if has(rule.name) && rule.isBroken {
			return nil, f.mistakeAt(byName[rule.name], rule.name+" "+rule.cause)
		}
	}
	return settings, nil
}

func (s *clusterSettings) set(name string, value any, directory string) error {
	isPath, isTextSetting := textSettings[name]
	text, isText := value.(string)
	_, isTable := value.(map[string]any)
	switch {
	case name == "endpoints":
		return s.setEndpoints(value)
	case name == "insecure-skip-tls-verify":
		var isBool bool
		if s.insecure, isBool = value.(bool); !isBool {
			return fmt.Errorf("%s must be true or false, without quotes", name)
		}
	case name == "context":
		return errors.New("context must come before the first [contexts.NAME]")
	case !isTextSetting && isTable:
		return fmt.Errorf("unknown section; write [contexts.%s]", name)
	case !isTextSetting:
		names := strings.Join(slices.Sorted(maps.Keys(textSettings)), ", ")
		return fmt.Errorf("unknown setting %q; the settings are endpoints, %s and insecure-skip-tls-verify", name, names)
	case !isText:
		return fmt.Errorf("%s must be a string in quotes", name)
	case text == "":
		// This counts as missing, as with variables.
	case name == "lineage" && !lineagePattern.MatchString(text):
		return errors.New("lineage must have 32 hexadecimal digits")
	case isPath:
		s.texts[name] = pathFrom(directory, text)
	default:
		s.texts[name] = text
	}
	return nil
}

// setEndpoints takes a list of strings, or one string with commas or spaces.
func (s *clusterSettings) setEndpoints(value any) error {
	wrong := errors.New(`endpoints must be http:// or https:// URLs, such as ["https://10.0.0.1:2379"]`)
	items, isList := value.([]any)
	if !isList {
		items = []any{value}
	}
	for _, item := range items {
		text, isText := item.(string)
		if !isText {
			return wrong
		}
		s.endpoints = append(s.endpoints, splitEndpoints(text)...)
	}
	if _, err := parseEndpoints(s.endpoints, "http"); err != nil {
		return wrong
	}
	return nil
}

func pathFrom(directory, path string) string {
	if rest, isInHome := strings.CutPrefix(path, "~/"); isInHome {
		if home, _ := os.UserHomeDir(); filepath.IsAbs(home) {
			return filepath.Join(home, rest)
		}
	}
	if filepath.IsAbs(path) {
		return path
	}
	// Join would remove "..", which means something else after a symbolic link.
	return directory + string(filepath.Separator) + path
}

func (f *settingsFile) decode(value toml.Primitive) (decoded any) {
	// Every value fits.
	_ = f.metadata.PrimitiveDecode(value, &decoded)
	return decoded
}

func (f *settingsFile) table(value toml.Primitive) (table settingsTable, err error) {
	if _, isTable := f.decode(value).(map[string]any); !isTable || f.metadata.PrimitiveDecode(value, &table) != nil {
		return nil, f.mistakeAt(value, "begin each context with a line [contexts.NAME]")
	}
	return table, nil
}

// refusingValue makes the parser report the position of a value, which it does only in errors.
type refusingValue struct{}

func (*refusingValue) UnmarshalTOML(any) error { return errors.ErrUnsupported }

func (f *settingsFile) mistakeAt(value toml.Primitive, cause string) error {
	return f.mistake(f.metadata.PrimitiveDecode(value, new(refusingValue)), cause)
}

// mistake returns the cause, with the line of an error of the parser.
func (f *settingsFile) mistake(parserError error, cause string) error {
	var located toml.ParseError
	if errors.As(parserError, &located) && located.Position.Line > 0 {
		return fmt.Errorf("%s: line %d: %s", f.path, located.Position.Line, cause)
	}
	return fmt.Errorf("%s: %s", f.path, cause)
}
