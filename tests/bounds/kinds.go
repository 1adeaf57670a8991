// Finds the kinds of requests in the schemas and in the server's source, and gives each its generator.

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// loadGenerator has the loads of one kind of request. A missing load means that its shape does not apply.
type loadGenerator struct {
	// ordinary has small requests, large has large values, and many has requests that touch many records.
	ordinary, large, many carelessLoad
	// records has small requests, each on another large record. In ending, many sessions end together.
	records, ending carelessLoad
	// leftOut is the reason why the kind is not tested.
	leftOut string
}

// kindTable has generators by the name of their kind.
type kindTable map[string]loadGenerator

// requestKinds returns all kinds. A kind without a generator is an error, and so is a generator without a kind.
func requestKinds() (kindTable, error) {
	if err := readSchemas(); err != nil {
		return nil, err
	}
	source, err := readServerSource()
	if err != nil {
		return nil, err
	}

	kinds := kindTable{}
	for _, table := range []func() kindTable{
		nativeKeyKinds, nativeSessionKinds, nativeLockKinds, nativePoolKinds, nativeAuthKinds, nativeOperatorKinds,
		nativeComposedKinds,
		etcdKeyKinds, etcdLeaseKinds, etcdOperatorKinds, routeKinds, restKinds, consoleKinds, dnsKinds, znodeReadKinds,
		znodeWriteKinds, zooKeeperSessionKinds,
	} {
		maps.Copy(kinds, table())
	}

	offered := slices.Concat(schemaKinds(), source.routes(),
		source.find("console/", "console/src/pages/mod.rs", `(?m)^ +"([a-z/]*)".* =>`),
		source.find("console/", "console/src/lib.rs", `(?m)^ +\(?"([a-z/]+)".* =>`),
		source.find("dns/", "doors/src/discovery/dns/zone.rs", `RecordType::([A-Z]+)\b`),
		source.find("zookeeper/", "zookeeper/src/request.rs", `(?m)^ +pub\S* const (\w+): i32`),
		source.find("four-letter/", "zookeeper/src/four_letter.rs", `(?m)^ +\("([a-z]{4})", `),
		[]string{"four-letter/mntr"})
	if err := kinds.match(offered); err != nil {
		return nil, err
	}

	paths, err := source.jsonPaths()
	for kind, path := range paths {
		kinds["json/"+kind] = inJSON(kinds[kind], path)
	}
	return kinds, err
}

func (kinds kindTable) match(offered []string) error {
	var problems []error
	for _, name := range offered {
		if kinds[name].ordinary == nil && kinds[name].leftOut == "" {
			problems = append(problems, fmt.Errorf("%s needs a generator in tests/bounds, or a reason to leave it out", name))
		}
	}
	for name := range kinds {
		// A kind may have further generators, as KIND,VARIANT.
		if kind, _, _ := strings.Cut(name, ","); !slices.Contains(offered, kind) {
			problems = append(problems, fmt.Errorf("%s has a generator, but tests/bounds/kinds.go does not find it in the server", name))
		}
	}
	return errors.Join(problems...)
}

// leaveOut adds kinds that are not tested. The names are separated by spaces.
func (kinds kindTable) leaveOut(prefix, names, reason string) {
	for name := range strings.FieldsSeq(names) {
		kinds[prefix+name] = loadGenerator{leftOut: reason}
	}
}

// serverSource has the server's Rust files without their tests, by their path below the folder server.
type serverSource map[string]string

func readServerSource() (serverSource, error) {
	source := serverSource{}
	folder := os.DirFS(filepath.Join(*checkout, "server"))
	return source, fs.WalkDir(folder, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".rs") || strings.Contains(path, "tests") || strings.Contains(path, "fuzzing") {
			return err
		}
		text, err := fs.ReadFile(folder, path)
		source[path], _, _ = strings.Cut(string(text), "mod tests {")
		return err
	})
}

func allMatches(pattern, text string) [][]string {
	return regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1)
}

func (source serverSource) find(prefix, file, pattern string) (kinds []string) {
	for _, match := range allMatches(pattern, source[file]) {
		kinds = append(kinds, prefix+match[1])
	}
	return kinds
}

// routes returns a kind for each method of each route, such as http/get/health. Nested routes lack their prefix.
func (source serverSource) routes() (kinds []string) {
	for _, text := range source {
		for _, route := range allMatches(`\.route\(\s*"([^"]+)",\s*(.*)`, text) {
			for _, method := range allMatches(`\b(get|put|post|delete|patch|any)\(`, route[2]) {
				kinds = append(kinds, "http/"+method[1]+route[1])
			}
		}
	}
	return kinds
}

// jsonPaths returns a path for each gRPC method that can be called in JSON.
func (source serverSource) jsonPaths() (map[string]string, error) {
	native := source["doors/src/native/gateway.rs"]
	sites := allMatches(`\("(/[a-z-]+)", SITES, "(\w+)"\)`, native)
	services := allMatches(`(?m)^ +([A-Z]\w+): ([\w,\s]+);`, native)
	etcd := strings.ReplaceAll(source["doors/src/etcd/gateway.rs"], "(KEEP_ALIVE,", `("/lease/keepalive",`)
	etcdCalls := allMatches(`\("(/[a-z/-]+)", (?:"\w+\.)?(\w+)"?, "(\w+)"\)`, etcd)
	if len(sites) == 0 || len(services) == 0 || len(etcdCalls) == 0 {
		return nil, errors.New("tests/bounds/kinds.go does not find the paths of the APIs in JSON")
	}

	paths := map[string]string{}
	for _, call := range sites {
		paths["native/Sites/"+call[2]] = "/v1/sites" + call[1]
	}
	for _, service := range services {
		for _, method := range allMatches(`\w+`, service[2]) {
			name := service[1] + "/" + method[0]
			paths["native/"+name] = "/v1/api/" + name
		}
	}
	for _, call := range etcdCalls {
		for kind := range methods {
			if strings.EqualFold(kind, "etcd/"+call[2]+"/"+call[3]) {
				paths[kind] = "/v3" + call[1]
			}
		}
	}
	return paths, nil
}
