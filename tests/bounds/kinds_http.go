// Generators for the HTTP routes and the console.

package main

import "strings"

func routeKinds() kindTable {
	const path = " /v1/services/$own/i-$n"
	registered := []setupStep{ownSession, forEach("etcd/KV/Put", instance("$own/i-$n", "127.0.0.1")+` lease:$session`)}
	heartbeat := func(method string) loadGenerator {
		return loadGenerator{ordinary: pageLoad{request: method + path + "/alive", body: `{"health":"warning"}`, setup: registered}}
	}
	events := getLarge("/v1/services/large", largeService)
	events.events = true
	revision := forEach("etcd/KV/Range", `key:"/none"`).giving("revision")
	poll := getLarge("/v1/services/large?wait=500ms&after=$token", largeService, revision)
	poll.meanwhile = single("etcd/KV/Put", instance("large/$own", "127.0.0.1"))
	leaked := []setupStep{leakedInstances(), smallService}

	return kindTable{
		"http/get/health":         {ordinary: get("/health")},
		"http/get/livez":          {ordinary: get("/livez")},
		"http/get/livez/{check}":  {ordinary: get("/livez/serializable_read")},
		"http/get/readyz":         {ordinary: get("/readyz")},
		"http/get/readyz/{check}": {ordinary: get("/readyz/linearizable_read")},
		"http/get/metrics":        {ordinary: getLarge("/metrics")},
		"http/get/version":        {ordinary: get("/version")},
		"http/get/version,leak":   {ordinary: pageLoad{request: "GET /version", size: connectionLeak}},

		"http/get/v1/leaders/{*election}": {ordinary: get("/v1/leaders/boss", sharedSession, leader)},

		"http/get/":                       {ordinary: get("/v1/services?limit=1"), many: getLarge("/v1/services?limit=1000", manyServices)},
		"http/get/{service}":              {ordinary: get("/v1/services/small", smallService), many: getLarge("/v1/services/large", largeService)},
		"http/get/{service},linearizable": {many: getLarge("/v1/services/large?consistency=linearizable", largeService)},
		"http/get/{service},leak":         {large: pageLoad{request: "GET /v1/services/small", setup: leaked, size: onceSpoiling}},
		"http/get/{service},events":       {many: events},
		"http/get/{service},long-poll":    {many: poll},

		"http/get/{service}/{instance}":        {ordinary: get("/v1/services/small/i-0", smallService)},
		"http/put/{service}/{instance}/alive":  heartbeat("PUT"),
		"http/post/{service}/{instance}/alive": heartbeat("POST"),
		"http/delete/{service}/{instance}":     {ordinary: pageLoad{request: "DELETE" + path + "?keep_session=true", setup: registered}},
		"http/put/{service}/{instance}": {
			ordinary: pageLoad{request: "PUT" + path, body: `{"address":"127.0.0.1"}`, setup: []setupStep{ownSession}},
		},
	}
}

func restKinds() kindTable {
	kinds := kindTable{
		"http/get/v1/kv/{*key}": {ordinary: get("/v1/kv//small", smallKey), large: getLarge("/v1/kv//large/0", largeKeys)},
		"http/put/v1/kv/{*key}": {
			ordinary: pageLoad{request: "PUT /v1/kv//$own/$n", body: "value"},
			large:    pageLoad{request: "PUT /v1/kv//$own", body: strings.Repeat("v", 1_000_000), size: times(2 * *memoryMiB)},
		},
		"http/delete/v1/kv/{*key}": {ordinary: pageLoad{request: "DELETE /v1/kv//$own/$n", setup: []setupStep{keyEach}}},
	}
	for _, root := range []string{"/v1/locks/", "/v1/elections/"} {
		withToken := func(method string) loadGenerator {
			path := root + "$own/$n"
			return loadGenerator{ordinary: pageLoad{request: method + path + "?token=$token", tokenFrom: "POST " + path + "?ttl=2m"}}
		}
		queue := "POST " + root + "$own?ttl=10s&wait=1m&value=" + strings.Repeat("v", 4096)
		kinds["http/post"+root+"{*name}"] = loadGenerator{
			ordinary: pageLoad{request: "POST " + root + "$own/$n?ttl=10s"},
			many:     pageLoad{request: queue, size: times(2000)},
		}
		kinds["http/put"+root+"{*name}"] = withToken("PUT ")
		kinds["http/delete"+root+"{*name}"] = withToken("DELETE ")
	}
	return kinds
}

func consoleKinds() kindTable {
	live := get("/console/keys?prefix=/many/1/", smallKeys)
	live.events = true
	live.meanwhile = smallPut
	revision := forEach("etcd/KV/Range", `key:"/none"`).giving("revision")
	deleteKeys := single("etcd/KV/DeleteRange", below("/$own"))
	ofLargePool := get("/console/pools?pool=$own", largePool)
	ofLargePool.size = times(300).with(wholeLargePool)

	return kindTable{
		"console/": {ordinary: get("/console/")},
		"console/keys": {
			ordinary: get("/console/keys?key=/small", smallKey),
			large:    getLarge("/console/keys?key=/large/0", largeKeys),
			many:     get("/console/keys?prefix=/many/", smallKeys),
		},
		"console/keys,live":     {many: live},
		"console/keys/deleted":  {ordinary: get("/console/keys/deleted?prefix=/$own/", ownKeys(2, ""), deleteKeys)},
		"console/keys/download": {ordinary: getLarge("/console/keys/download?key=/large/0", largeKeys)},
		"console/keys/compare":  {ordinary: get("/console/keys/compare?key=/$own&revision=$token", largePut, largePut, revision)},
		"console/locks": {
			ordinary: get("/console/locks", sharedSession, manyLocks),
			large:    getLarge("/console/locks?name=queue", sharedSession, longQueue),
		},
		"console/sessions": {ordinary: get("/console/sessions", manyLeases), many: get("/console/sessions?id=8", sharedLease, leasedKeys)},
		"console/services": {ordinary: get("/console/services", manyServices), many: get("/console/services?service=large", largeService)},
		"console/pools":    {ordinary: get("/console/pools", smallPool), many: ofLargePool},
		"console/znodes":   {ordinary: get("/console/znodes?path=/")},
		"console/work":     {ordinary: get("/console/work")},
		"console/recovery": {ordinary: get("/console/recovery")},
		"console/access":   {ordinary: get("/console/access", manyUsers)},
		"console/search":   {ordinary: get("/console/search?q=absent", smallKeys)},
		"console/renew":    {ordinary: get("/console/renew")},
		"console/login":    {ordinary: pageLoad{request: "POST /console/login", body: loginForm}},
		"console/logout":   {ordinary: pageLoad{request: "POST /console/logout"}},
	}
}
