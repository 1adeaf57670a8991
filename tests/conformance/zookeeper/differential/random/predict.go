package main

import (
	"maps"
	"slices"
	"strings"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

// predict guesses the effect of a request on the tree, and whether it succeeds. Wrong guesses only cause more errors.
func (g *generator) predict(request wire.Request) bool {
	path := request.Path
	exists := slices.Contains(g.created, path)
	switch request.Op {
	case wire.OpCreate, wire.OpCreate2, wire.OpCreateContainer, wire.OpCreateTTL:
		if !isPlausible(path) || len(request.ACL) == 0 || slices.ContainsFunc(request.ACL, isInvalidEntry) {
			return false
		}
		parent := path[:strings.LastIndex(path, "/")]
		if _, isEphemeral := g.owners[parent]; isEphemeral || (parent != "" && !slices.Contains(g.created, parent)) {
			return false
		}
		if isSequential(request.Flags) {
			return true
		}
		if !exists {
			g.created = append(g.created, path)
			if request.Flags == wire.Ephemeral {
				g.owners[path] = g.client
			}
		}
		return !exists
	case wire.OpDelete:
		isChild := func(other string) bool { return strings.HasPrefix(other, path+"/") }
		if !exists || request.Version != wire.AnyVersion || slices.ContainsFunc(g.created, isChild) {
			return false
		}
		g.forget(path)
	case wire.OpClose:
		for path, owner := range g.owners {
			if owner == g.client {
				g.forget(path)
			}
		}
	case wire.OpMulti:
		created := slices.Clone(g.created)
		owners := maps.Clone(g.owners)
		if slices.ContainsFunc(request.Ops, func(op wire.Request) bool { return !g.predict(op) }) {
			g.created = created
			g.owners = owners
			return false
		}
		return true
	}
	return exists && request.Version == wire.AnyVersion
}

func (g *generator) forget(path string) {
	g.created = slices.DeleteFunc(g.created, func(created string) bool { return created == path })
	delete(g.owners, path)
}

func isSequential(flags int32) bool {
	return flags == wire.Sequential || flags == wire.EphemeralSequential || flags == wire.SequentialWithTTL
}

func isInvalidEntry(entry wire.ACL) bool {
	return slices.Contains(invalidIdentities, [2]string{entry.Scheme, entry.ID})
}

// isPlausible reports whether a create of the path can succeed.
func isPlausible(path string) bool {
	isInvalid := func(name string) bool { return strings.HasSuffix(path, "/"+name) }
	return strings.HasPrefix(path, "/") && !slices.Contains(builtIn, path) && !slices.ContainsFunc(invalidNames, isInvalid)
}
