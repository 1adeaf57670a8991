// Stores the data that requests need. Keys and users are written with etcd's API, so that etcd can get the same.

package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
)

// setupStep is a call that prepares a load, accompanies it, or cleans up after it.
type setupStep struct {
	kind, text string
	// count is the number of calls. The default is one call for each request of the load.
	count int
	// shared means that the data is stored once in each cluster.
	shared bool
	// token names the field of the reply that becomes $token.
	token string
	undo  *setupStep
}

func single(kind, text string) setupStep  { return setupStep{kind: kind, text: text, count: 1} }
func forEach(kind, text string) setupStep { return setupStep{kind: kind, text: text} }

func shared(count int, kind, text string) setupStep {
	return setupStep{kind: kind, text: text, count: count, shared: true}
}

func (s setupStep) giving(field string) setupStep {
	s.token = field
	return s
}

func (s setupStep) undoneBy(undo setupStep) setupStep {
	s.undo = &undo
	return s
}

const (
	// largeRecordCount is the usual number of records of 1 MB in a cell. Reading them all takes a member over 250 ms.
	largeRecordCount = 400

	megabyte = `"random:1000000"`
	// metadata4K is the largest metadata of a claim or of a pool's member.
	metadata4K = ` metadata:"random:4096"`
	secret     = ` secret:"0123456789abcdef"`
	// hexSecret is the same secret for the HTTP API.
	hexSecret = "30313233343536373839616263646566"
)

// Data that cells share, and never change.
var (
	smallKey   = shared(1, "etcd/KV/Put", `key:"/small" value:"value"`)
	largeKeys  = shared(20, "etcd/KV/Put", `key:"/large/$n" value:`+megabyte)
	smallKeys  = shared(1000, "etcd/KV/Txn", hundredPuts(`key:"/many/#/$n" value:"zeros:100"`))
	manyLeases = shared(2000, "etcd/Lease/LeaseGrant", `TTL:86400`)

	sharedSession = shared(1, "native/Sessions/Open", `id:7 timeout_ms:86400000`+secret)
	manyLocks     = shared(100, "native/Locks/Acquire", repeat(50, `parts{name:"many/$n/#" kind{}}`)+`claim{session:7 request:$id}`)
	longQueue     = shared(250, "native/Locks/Acquire", `parts{name:"queue" kind{}} wait:true claim{session:7 request:1$n}`+metadata4K)
	leader        = shared(1, "native/Locks/Acquire",
		`parts{name:"boss" kind{kind:ELECTION}} claim{session:7 request:1} metadata:"127.0.0.1:80"`)

	sharedLease = shared(1, "etcd/Lease/LeaseGrant", `ID:8 TTL:86400`)
	leasedKeys  = shared(50, "etcd/KV/Txn", hundredPuts(`key:"/leased/$n/#/`+strings.Repeat("k", 180)+`" lease:8`))

	smallService = shared(1, "etcd/KV/Put", instance("small/i-0", "127.0.0.1"))
	largeService = shared(10, "etcd/KV/Txn", hundredPuts(instance("large/i-$n-#", "127.0.$n.#")))
	manyServices = shared(10, "etcd/KV/Txn", hundredPuts(instance("s-$n-#/i-0", "127.0.0.1")))

	largeRole       = shared(1, "etcd/Auth/RoleAdd", `name:"large"`)
	manyPermissions = shared(100, "etcd/Auth/RoleGrantPermission", `name:"large" perm{key:"random:10000"}`)
	manyUsers       = shared(300, "etcd/Auth/UserAdd", `name:"$n-`+strings.Repeat("u", 1000)+`" options{no_password:true}`)
)

// Data of a single client.
var (
	ownSession = single("native/Sessions/Open", `id:$session timeout_ms:3600000`+secret).
			undoneBy(single("native/Sessions/Close", `session:$session`+secret))
	ownLease = single("etcd/Lease/LeaseGrant", `ID:$session TTL:3600`).undoneBy(single("etcd/Lease/LeaseRevoke", `ID:$session`))
	keyEach  = forEach("etcd/KV/Put", `key:"/$own/$n"`)
	// recordEach gives each request a large record of its own.
	recordEach = forEach("etcd/KV/Put", `key:"/$own/$n" value:`+megabyte)
	smallPut   = single("etcd/KV/Put", `key:"/$own" value:"value"`)
	largePut   = single("etcd/KV/Put", `key:"/$own" value:`+megabyte)

	removeUsers = forEach("etcd/Auth/UserDelete", `name:"u$id"`)
	removeRoles = forEach("etcd/Auth/RoleDelete", `role:"r$id"`)
	userEach    = forEach("etcd/Auth/UserAdd", `name:"u$id" options{no_password:true}`).undoneBy(removeUsers)
	roleEach    = forEach("etcd/Auth/RoleAdd", `name:"r$id"`).undoneBy(removeRoles)
	grantEach   = forEach("etcd/Auth/UserGrantRole", `user:"u$id" role:"all"`)
	permitEach  = forEach("etcd/Auth/RoleGrantPermission", `name:"r$id" perm{key:"k"}`)
	ownUser     = single("etcd/Auth/UserAdd", `name:"$own" password:"first"`)
	ownRole     = single("etcd/Auth/RoleAdd", `name:"$own"`).undoneBy(single("etcd/Auth/RoleDelete", `role:"$own"`))
)

func hundredPuts(fields string) string { return repeat(100, `success{request_put{`+fields+`}}`) }

func instance(name, address string) string {
	record := fmt.Sprintf(`{"address":%q,"port":80,"metadata":{"note":%q}}`, address, strings.Repeat("n", 900))
	return fmt.Sprintf(`key:"/oarlock/services/%s" value:%q`, name, record)
}

// leakedInstances registers instances of one service that do not fit into a member's memory once they are parsed.
func leakedInstances() setupStep {
	record := `{"address":"127.0.0.1","tags":[` + strings.Repeat(`"t",`, 8000) + `"t"]}`
	return setupStep{kind: "etcd/KV/Put", text: fmt.Sprintf(`key:"/oarlock/services/$own/i-$n" value:%q`, record), count: 5 * *memoryMiB}
}

// moreThanMemory stores values of 100 kB below /$own/ that do not fit into a member's memory together.
func moreThanMemory(fields string) setupStep {
	puts := repeat(10, `success{request_put{key:"/$own/$n/#" value:"zeros:100000" `+fields+`}}`)
	return setupStep{kind: "etcd/KV/Txn", text: puts, count: valuesOverMemory() / 10}
}

// valuesOverMemory is the number of values of 100 kB that exceed a member's memory.
func valuesOverMemory() int { return *memoryMiB * 11 }

// onLargeRecords returns a load of small requests, each for the record /$own/$n.
func onLargeRecords(text string) rpcLoad {
	return rpc(text, recordEach).sized(allSpoiling(largeRecordCount))
}

// keysOfEach attaches hundreds of small keys to the session or lease of each request.
func keysOfEach(hundreds int) (steps []setupStep) {
	for hundred := range hundreds {
		steps = append(steps, forEach("etcd/KV/Txn", hundredPuts(fmt.Sprintf(`key:"/$own/$n/%d/#" lease:$id`, hundred))))
	}
	return steps
}

// ownKeys stores thousands of small keys below /$own/.
func ownKeys(thousands int, fields string) setupStep {
	return setupStep{kind: "etcd/KV/Txn", text: hundredPuts(`key:"/$own/$n/#" value:"zeros:100" ` + fields), count: 10 * thousands}
}

func (c *carelessClient) setUp(steps []setupStep) error {
	for _, step := range steps {
		if c.bed.stored[step.text] {
			continue
		}
		if err := c.runStep(step, func(err error) error { return err }); err != nil {
			return err
		}
		c.bed.stored[step.text] = step.shared
		if step.undo != nil {
			c.undoLater(*step.undo)
		}
	}
	return nil
}

// runStep makes the calls of a step, and stops if filter returns an error for the result of one.
func (c *carelessClient) runStep(step setupStep, filter func(error) error) error {
	user := carelessUser
	if strings.Contains(step.kind, "/Auth/") || strings.Contains(step.kind, "/Maintenance/") || step.kind == deletePool.kind {
		user = rootUser
	}
	count := c.count
	if step.count > 0 {
		count = scaled(step.count)
	}
	// A set-up is not careless: it has only a few megabytes in flight.
	atOnce := 32
	if strings.Contains(step.text, `00000"`) {
		atOnce = 4
	}

	return inParallel(count, atOnce, func(number int) error {
		text := c.expand(step.text, number)
		if step.token == "" {
			return filter(errorOf(c.bed.insist(user, step.kind, text)))
		}
		// A shard has an epoch only when the planner has granted it.
		return c.bed.eventually(answerTimeout(), func(context.Context) error {
			reply, err := c.bed.insist(user, step.kind, text)
			if reply.field(step.token) == "" {
				return cmp.Or(err, fmt.Errorf("%s gave no %s", step.kind, step.token))
			}
			c.tokens.Store(number, reply.field(step.token))
			return nil
		})
	})
}

// undoLater runs a step after the cell. Errors are expected, because the load may have removed or not created the data.
func (c *carelessClient) undoLater(step setupStep) {
	if step.kind != "" {
		c.cleanups = append(c.cleanups, func() { c.runStep(step, func(error) error { return c.bed.ctx.Err() }) })
	}
}

func (c *carelessClient) repeatMeanwhile(step setupStep) {
	if step.kind != "" {
		c.meanwhile = func(ctx context.Context) {
			call(c.bed.as(ctx, carelessUser), c.bed.control[c.bed.members[1]], step.kind, c.expand(step.text, 0))
		}
	}
}
