// Generators for the native API.

package main

import "fmt"

var (
	largeRange = `range{` + below("/large") + `} `
	manyRange  = `range{` + below("/many") + `} `
	ownRange   = `range{` + below("/$own") + `} `
	// heavyTxn is small in the log, and long in the state.
	heavyTxn = `txn{compare{op:LESS mod_revision:1099511627776 ` + manyRange + `} then{put{key:"/$own"}}}`

	deletePool = single("native/Pools/Delete", `pool:"$own" force:true`)
	smallPool  = single("native/Pools/Create", `pool:"$own" shards{slots:300}`).undoneBy(deletePool)
	largePool  = single("native/Pools/Create", `pool:"$own" shards{slots:16384}`).undoneBy(deletePool)
	// wholeLargePool is the creation or deletion of such a pool.
	wholeLargePool = heavyRequest{shards: 16384}
)

func nativeKeyKinds() kindTable {
	reads := loadGenerator{
		ordinary: rpc(`range{key:"/small"}`, smallKey).sized(times(5000)),
		large:    rpc(`range{key:"/large/0"}`, largeKeys).sized(megabyteReads()),
		many:     rpc(`range{`+fifthOfKeys+`} limit:20000`, smallKeys).sized(reading(300)),
	}
	const put = `then{put{key:"/$own"}}`
	watch := rpc(`create{watch_id:1 range{key:"/$own"} want_previous:true}`).awaiting("events")
	remembered := single("native/Kv/Put", `key:"/$own" options{idempotency{key:"$own" retain_ms:60000}}`)

	return kindTable{
		"native/Kv/Range":            reads,
		"native/Kv/Range,count":      {many: rpc(manyRange+`count_only:true`, smallKeys)},
		"native/Kv/RangeStream":      reads,
		"native/Kv/RangeStream,list": {large: rpc(largeRange, largeKeys).sized(reading(100))},
		"native/Kv/History":          reads,
		"native/Kv/Put": {
			ordinary: rpc(`key:"/$own/$n" value:"value"`).sized(times(5000)),
			large:    rpc(`key:"/$own" want_previous:true value:` + megabyte).sized(megabyteReads()),
		},
		"native/Kv/Delete": {
			ordinary: rpc(`range{key:"/$own/$n"}`, keyEach),
			large:    rpc(`first_keys{limit:100000 `+ownRange+`}`, moreThanMemory("")).sized(deletingOverMemory()),
			many:     rpc(ownRange, ownKeys(50, "")).sized(once.with(heavyRequest{deletedKeys: 50_000})),
			records:  onLargeRecords(`range{key:"/$own/$n"}`),
		},
		"native/Kv/Txn": {
			ordinary: rpc(`txn{` + put + `}`).sized(times(2000)),
			large:    rpc(`txn{`+put+repeat(3, `then{range{range{key:"/large/0"}}}`)+`}`, largeKeys).sized(megabyteReads()),
			many:     rpc(heavyTxn, smallKeys).sized(times(300).with(comparesSmallKeys)),
		},
		"native/Kv/Txn,append": {large: rpc(`txn{then{update{key:"/$own" append:"x"}}}`, largePut).sized(megabyteReads())},
		"native/Kv/GetOutcome": {ordinary: rpc(`idempotency_key:"$own"`, remembered)},
		"native/Kv/CheckToken": {
			ordinary: rpc(`guard{key:"/small" token:1}`, smallKey),
			large:    rpc(`guard{key:"/large/0" token:1}`, largeKeys),
			records:  onLargeRecords(`guard{key:"/$own/$n" token:1}`),
		},
		"native/Watch/Watch": {
			ordinary: watch.during(smallPut).sized(times(5000)),
			large:    watch.during(largePut).sized(megabyteReads()),
			many:     rpc(`create{watch_id:1 start_revision:1 `+manyRange+`}`, smallKeys).awaiting("events").sized(reading(300)),
		},
	}
}

// onStream returns a load of 100 sessions, each of which sends an operation several times on its stream.
func onStream(count int, operation string, setup ...setupStep) rpcLoad {
	text := `hello{open{timeout_ms:10000}} ` + repeat(count, `ops{id:# `+operation+`}`)
	return rpc(text, setup...).awaiting("items").sized(times(100))
}

func nativeSessionKinds() kindTable {
	sessionEach := forEach("native/Sessions/Open", `id:$id timeout_ms:60000`+secret)
	locksEach := forEach("native/Locks/Acquire", repeat(64, `parts{name:"$own/$n/#" kind{}}`)+`claim{session:$id request:1}`)
	const watch = `watch{watch_id:# range{key:"/$own"}}`
	const acquire = `object{acquire{parts{name:"$own" kind{}} wait:true claim{session:$session request:$id#}}}`
	heavyTxns := onStream(3, `txn{`+heavyTxn+`}`, smallKeys).sized(times(100).with(comparesSmallKeys))

	return kindTable{
		"native/Sessions/Open":      {ordinary: rpc(`timeout_ms:500`).sized(times(5000))},
		"native/Sessions/KeepAlive": {ordinary: rpc(`session:$session`, ownSession).sized(times(5000))},
		"native/Sessions/List":      {ordinary: rootRPC(`limit:10`), many: rootRPC(`limit:10000`, manyLeases).sized(reading(1000))},
		"native/Sessions/Close": {
			ordinary: rpc(`session:$id`+secret, sessionEach),
			many:     rpc(`session:$session`+secret, ownSession, ownKeys(10, "lease:$session")).sized(once),
			ending:   rpc(`session:$id`+secret, sessionEach, locksEach).sized(allSpoiling(200)),
		},
		"native/Sessions/Get": {
			ordinary: rpc(`session:$session`, ownSession),
			many:     rpc(`session:8 want_attached:true`, sharedLease, leasedKeys).sized(megabyteReads()),
		},
		sessionStream: {ordinary: rpc(`hello{open{timeout_ms:2000}}`).awaiting("welcome").sized(times(5000))},

		"stream/range": {
			ordinary: onStream(50, `range{range{key:"/small"}}`, smallKey),
			large:    onStream(20, `range{range{key:"/large/0"}}`, largeKeys).sized(reading(100)),
			many:     onStream(20, `range{`+manyRange+`}`, smallKeys),
		},
		"stream/put": {
			ordinary: onStream(50, `put{key:"/$own/#"} exactly_once:true`),
			large:    onStream(1, `put{key:"/$own" want_previous:true value:`+megabyte+`}`).sized(megabyteReads()),
		},
		"stream/watch": {
			ordinary: onStream(500, watch).during(smallPut).awaiting("events"),
			large:    onStream(20, watch).during(largePut).awaiting("events").sized(reading(100)),
		},
		"stream/object_query": {
			ordinary: onStream(20, `object_query{list{limit:1}}`),
			large:    onStream(20, `object_query{describe{name:"queue" limit:1000}}`, sharedSession, longQueue).sized(reading(100)),
		},
		"stream/pool_query": {
			ordinary: onStream(20, `pool_query{list{}}`, smallPool),
			many:     onStream(20, `pool_query{describe{pool:"$own"}}`, largePool).sized(reading(100).with(wholeLargePool)),
		},
		"stream/txn":           {ordinary: onStream(20, `txn{txn{then{put{key:"/$own"}}}}`), many: heavyTxns},
		"stream/delete":        {ordinary: onStream(20, `delete{range{key:"/$own/$n"}}`, keyEach)},
		"stream/cancel_watch":  {ordinary: onStream(20, watch+`} ops{id:100# cancel_watch{watch_id:#}`)},
		"stream/check_token":   {ordinary: onStream(20, `check_token{guard{key:"/small" token:1}}`, smallKey)},
		"stream/get_outcome":   {ordinary: onStream(20, `get_outcome{idempotency_key:"k#"}`)},
		"stream/close_session": {ordinary: onStream(1, `close_session:true`)},
		"stream/ping":          {ordinary: onStream(100, `ping:true`)},
		"stream/object":        {ordinary: onStream(9, acquire, ownSession)},
		"stream/pool":          {ordinary: onStream(9, `pool{pause{pool:"$own" for_ms:1000}}`, smallPool)},
	}
}

// endOfClaims is the end of a session that has asked for this many locks. The members' memory limits how many it got.
func endOfClaims(count int) heavyRequest {
	const claimsPerMiB = 320
	applyingMiB := *memoryMiB/4 - 32
	return heavyRequest{locks: min(count, applyingMiB*claimsPerMiB)}
}

func nativeLockKinds() kindTable {
	const claim = ` claim{session:$session request:$id} `
	const held = `{name:"$own/$n" token:$token` + claim + `} `
	const second = `{session:$session request:1$n} `
	const mutex = `kind{kind:MUTEX}`
	const election = `kind{kind:ELECTION}`
	acquire := func(fields string) setupStep {
		return forEach("native/Locks/Acquire", `parts{name:"$own/$n" `+fields+`}`+claim).giving("token")
	}
	holding := func(text, fields string, further ...setupStep) loadGenerator {
		return loadGenerator{ordinary: rpc(text, append([]setupStep{ownSession, acquire(fields)}, further...)...)}
	}
	candidate := forEach("native/Locks/Acquire", `parts{name:"$own/$n" `+election+`} wait:true claim`+second)
	// These claims wait for only 64 locks, so they count as records.
	var endOfWaits heavyRequest
	if leaked := endOfClaims(4 * *memoryMiB * 64); leaked.locks > 10_000 {
		endOfWaits = leaked
	}
	query := func(ordinary, many, until string) loadGenerator {
		return loadGenerator{
			ordinary: rpc(ordinary, ownSession, sharedSession, leader).awaiting(until),
			many:     rpc(many, sharedSession, longQueue, manyLocks).awaiting(until).sized(megabyteReads()),
		}
	}

	return kindTable{
		"native/Locks/Acquire": {
			ordinary: rpc(`parts{name:"$own" kind{}} wait:true`+claim, ownSession).sized(times(2000)),
			large:    rpc(`parts{name:"$own" kind{}} wait:true`+claim+metadata4K, ownSession).sized(times(2000)),
			many:     rpc(repeat(64, `parts{name:"$own/$n/#" kind{}}`)+claim, ownSession).sized(times(300).with(endOfClaims(300 * 64))),
		},
		"native/Locks/Acquire,leak": {large: rpc(repeat(64, `parts{name:"$own/#" kind{}}`)+`wait:true`+claim+metadata4K, ownSession).
			sized(loadTraits{count: 4 * *memoryMiB, completes: true, heaviest: endOfWaits})},
		"native/Locks/Release":           holding(`holds`+held, mutex),
		"native/Locks/Cancel":            holding(`name:"$own/$n" claim`+second, election, candidate),
		"native/Locks/Downgrade":         holding(`held`+held, `kind{kind:READ_WRITE}`),
		"native/Locks/Upgrade":           holding(`held`+held, `kind{kind:READ_WRITE} mode{mode:SHARED}`),
		"native/Locks/RequestRevocation": holding(`name:"$own/$n" by:"test" reason:"test"`, mutex),
		"native/Locks/Revoke":            {ordinary: rootRPC(`name:"$own/$n"`+claim, ownSession, acquire(mutex))},
		"native/Locks/SetLockDelay":      holding(`held`+held+`lock_delay_ms:1`, mutex),
		"native/Locks/Proclaim":          holding(`held`+held+metadata4K, election),
		"native/Locks/Handoff":           holding(`held`+held+`to`+second, election, candidate),
		"native/Locks/Describe":          query(`name:"boss"`, `name:"queue" limit:10000`, ""),
		"native/Locks/List":              query(`prefix:"boss"`, `limit:10000`, ""),
		"native/Locks/OfSession":         query(`session:$session`, `session:7`, ""),
		"native/Locks/Why":               query(`name:"boss"`, `name:"queue"`, ""),
		"native/Leaders/FollowLeader":    query(`name:"boss"`, `name:"queue"`, "header"),
		"native/Locks/FollowSession":     query(`session:$session`+secret, `session:7`+secret, "header"),
	}
}

func nativePoolKinds() kindTable {
	const pool = `pool:"$own" `
	const member = pool + `instance:"a" session:$session `
	const newMember = pool + `instance:"i$n" session:$session `
	join := single("native/Pools/Join", member+`capacity:1`)
	joinEach := forEach("native/Pools/Join", newMember+`capacity:1`)
	deleteEach := forEach("native/Pools/Delete", `pool:"$own/$n" force:true`)
	poolEach := func(slots int) setupStep {
		return forEach("native/Pools/Create", fmt.Sprintf(`pool:"$own/$n" shards{slots:%d}`, slots)).undoneBy(deleteEach)
	}
	named := single("native/Pools/Create", pool+`shards{named:true}`).undoneBy(deletePool)
	addShards := forEach("native/Pools/AddShards", pool+repeat(50, `shards{shard:"$n/#" number:1}`))
	owned := forEach("native/Pools/DescribeShard", pool+`shard:"$n"`).giving("epoch")
	// The planner leaves all shards with their first owner.
	idleMember := []setupStep{
		owned, single("native/Pools/Pause", pool+`for_ms:60000`), single("native/Pools/Join", pool+`instance:"b" session:$session capacity:1`),
	}

	small := func(text string, further ...setupStep) rpcLoad {
		return rpc(text, append([]setupStep{smallPool, ownSession, join}, further...)...)
	}
	large := func(text string) rpcLoad {
		return rpc(text, largePool, ownSession, join).sized(times(300).with(wholeLargePool))
	}
	query := func(text, until string) loadGenerator {
		return loadGenerator{ordinary: small(text).awaiting(until), many: large(text).awaiting(until).sized(reading(300).with(wholeLargePool))}
	}
	numbers := func(fields, list string) loadGenerator {
		item := list + `{shard:"#" number:2}`
		return loadGenerator{ordinary: small(fields + repeat(1, item)), many: large(fields + repeat(1000, item))}
	}

	return kindTable{
		"native/Pools/Create": {
			ordinary: rpc(poolEach(4).text).undoneBy(deleteEach),
			many:     rpc(poolEach(16384).text).undoneBy(deleteEach).sized(times(20).with(wholeLargePool)),
		},
		"native/Pools/Delete":         {ordinary: rootRPC(deleteEach.text, poolEach(4)), many: large(deletePool.text).asRoot().sized(once.with(wholeLargePool))},
		"native/Pools/SetPolicy":      {ordinary: small(pool + `policy{handoff_ms:1000 moves_per_minute:600 tolerance_percent:20 moves_max:1$n}`)},
		"native/Pools/AddShards":      {ordinary: rpc(addShards.text, named)},
		"native/Pools/RemoveShards":   {ordinary: rpc(pool+repeat(50, `shards:"$n/#"`), named, addShards)},
		"native/Pools/Join":           {ordinary: small(joinEach.text + metadata4K), many: large(joinEach.text)},
		"native/Pools/Leave":          {ordinary: small(newMember, joinEach)},
		"native/Departures/Depart":    {ordinary: small(newMember+`wait_ms:100`, joinEach), many: large(member + `wait_ms:100`)},
		"native/Pools/Ready":          {ordinary: small(member+`shards:"$n"`, owned)},
		"native/Pools/Release":        {ordinary: small(member+`shards{shard:"$n" epoch:$token}`, owned)},
		"native/Pools/Report":         numbers(member, "loads"),
		"native/Pools/SetWeights":     numbers(pool, "weights"),
		"native/Pools/SetMemberState": {ordinary: small(pool+`instance:"i$n" state:DRAINING`, joinEach)},
		"native/Pools/Pin":            {ordinary: small(pool + `shard:"$n" to:"a"`)},
		"native/Pools/Pause":          {ordinary: small(pool + `for_ms:1000`)},
		"native/Pools/Move":           {ordinary: small(pool+`shard:"$n" to:"b"`, idleMember...)},
		"native/Pools/Force":          {ordinary: small(pool+`shard:"$n"`, owned).asRoot()},
		"native/Pools/List":           {ordinary: rpc(`limit:1000`, poolEach(4))},
		"native/Pools/DescribeShard":  {ordinary: small(owned.text)},
		"native/Pools/Explain":        {ordinary: small(owned.text), many: large(owned.text)},
		"native/Pools/Describe":       query(pool, ""),
		"native/Pools/Plan":           query(pool+`changes{add{instance:"b" capacity:1}}`, ""),
		"native/Pools/Route":          query(pool, "version"),
		"native/Pools/FollowMember":   query(member, "header"),
	}
}

func nativeComposedKinds() kindTable {
	const queue = `path:"/$own" `
	const claim = `session:$session mark:"m$n" options{idempotency{key:"$own/$n" retain_ms:60000}} `
	const instance = `service:"$own" instance:"i$n" session:$session registration:1 `
	const run = `run{name:"$own/$n" token:$token} `
	itemEach := forEach("native/Queues/Put", queue+`payload:"value"`)
	largeItemEach := forEach("native/Queues/Put", queue+`payload:`+megabyte)
	// Each item has a queue of its own, so that its id is known.
	loneItem := forEach("native/Queues/Put", `path:"/$own/$n"`)
	loneClaim := forEach("native/Queues/Claim", `path:"/$own/$n" `+claim).giving("token")
	register := forEach("native/Registry/Register", instance+`record:"{\"address\":\"10.0.0.1\"}"`)
	runLock := forEach("native/Locks/Acquire", `parts{name:"/oarlock/once/$own/$n" kind{}} claim{session:$session request:$id}`).giving("token")

	return kindTable{
		"native/Queues/Put": {
			ordinary: rpc(itemEach.text).sized(times(2000)),
			large:    rpc(largeItemEach.text).sized(times(100)),
		},
		"native/Queues/Claim": {
			ordinary: rpc(queue+claim, ownSession, itemEach),
			large:    rpc(queue+claim, ownSession, largeItemEach).sized(reading(100)),
		},
		"native/Queues/Wait":         {ordinary: rpc(`path:"/$own/$n" wait_ms:500`).sized(times(2000))},
		"native/Queues/Finish":       {ordinary: rpc(`path:"/$own/$n" id:"100-00000000000000000001" token:$token complete{}`, ownSession, loneItem, loneClaim)},
		"native/Registry/Register":   {ordinary: rpc(register.text, ownSession)},
		"native/Registry/Deregister": {ordinary: rpc(instance, ownSession, register)},
		"native/Jobs/Begin":          {ordinary: rpc(run, ownSession, runLock)},
		"native/Jobs/End":            {ordinary: rpc(run+`result:DONE`, ownSession, runLock, forEach("native/Jobs/Begin", run))},
	}
}

func nativeAuthKinds() kindTable {
	return kindTable{
		"native/Auth/Login":            {ordinary: rpc(credentialsOf(carelessUser))},
		"native/Auth/Status":           {ordinary: rpc(``)},
		"native/Auth/Enable":           {ordinary: rootRPC(``)},
		"native/Auth/Disable":          {leftOut: changesLogins},
		"native/Auth/ListUsers":        {ordinary: rootRPC(``, manyUsers).sized(megabyteReads())},
		"native/Auth/AddUser":          {ordinary: rootRPC(`name:"u$id" password:"first"`).undoneBy(removeUsers)},
		"native/Auth/RemoveUser":       {ordinary: rootRPC(`name:"u$id"`, userEach)},
		"native/Auth/SetPassword":      {ordinary: rootRPC(`name:"$own" password:"p$n"`, ownUser)},
		"native/Auth/GrantRole":        {ordinary: rootRPC(grantEach.text, userEach)},
		"native/Auth/RevokeRole":       {ordinary: rootRPC(grantEach.text, userEach, grantEach)},
		"native/Auth/ListRoles":        {ordinary: rootRPC(``, largeRole, manyPermissions).sized(megabyteReads())},
		"native/Auth/AddRole":          {ordinary: rootRPC(`name:"r$id"`).undoneBy(removeRoles)},
		"native/Auth/RemoveRole":       {ordinary: rootRPC(`name:"r$id"`, roleEach)},
		"native/Auth/GrantPermission":  {ordinary: rootRPC(`role:"$own" permission{range{key:"k$n"}}`, ownRole)},
		"native/Auth/RevokePermission": {ordinary: rootRPC(`role:"r$id" range{key:"k"}`, roleEach, permitEach)},
		"native/Auth/Explain":          {ordinary: rootRPC(`user:"app" kind:KEY range{key:"k"}`)},
	}
}

func nativeOperatorKinds() kindTable {
	removeQuotas := forEach("native/Maintenance/RemoveQuota", `of{prefix:"/many/$n/"}`)
	quotaEach := forEach("native/Maintenance/SetQuota", removeQuotas.text+` keys_max:1000000`).undoneBy(removeQuotas)
	setQuotas := rootRPC(quotaEach.text, smallKeys).undoneBy(removeQuotas)
	logEnd := forEach("native/Maintenance/Status", ``).giving("applied_index")
	restore := func(path, data string) string {
		return `steps{path:"` + path + `" znode{acl{permissions:31 scheme:"world" id:"anyone"} data:` + data + `}}`
	}
	znodeParent := shared(1, "native/Znodes/Restore", restore("/tools", `"parent"`))
	largeZnodes := shared(8, "native/Znodes/Restore", restore("/tools/$n", megabyte))
	subtree := `path:"/tools" want_data:true `

	kinds := kindTable{
		"native/Archive/FollowLog": {
			ordinary: rootRPC(`next_index:$token`, logEnd).awaiting("entries"),
			large:    rootRPC(`next_index:$token`, logEnd, largePut).awaiting("entries").during(largePut).sized(megabyteReads()),
		},
		"native/Znodes/Find":    {ordinary: rpc(`path:"/tools"`, znodeParent)},
		"native/Znodes/Restore": {ordinary: rpc(restore("/$own-$n", `"value"`))},
		"native/Znodes/ListClients": {
			ordinary: rootRPC(`limit:10`),
			many:     rootRPC(`limit:10000`, manyLeases).sized(reading(1000)),
		},
		"native/Znodes/List": {
			ordinary: rpc(subtree, znodeParent),
			large:    rpc(subtree+`want_children:true`, znodeParent, largeZnodes).sized(megabyteReads()),
		},
		"native/Znodes/History": {
			ordinary: rpc(`path:"/missing"`),
			large:    rpc(subtree, znodeParent, largeZnodes).sized(megabyteReads()),
		},
		"native/Archive/ReportArchive":   {ordinary: rootRPC(`name:"a$n" file_every_ms:60000`)},
		"native/Cluster/ListMembers":     {ordinary: rpc(``)},
		"native/Cluster/ListInvitations": {ordinary: rootRPC(``)},
		"native/Cluster/GetAuthority":    {ordinary: rpc(``)},
		"native/Features/Get":            {ordinary: rpc(``)},
		"native/Identity/Identify":       {ordinary: rpc(``)},
		"native/Doctor/Diagnose":         {ordinary: rootRPC(``), many: rootRPC(``, manyLeases, sharedSession, manyLocks)},
		"native/Maintenance/Status":      {ordinary: rootRPC(``)},
		"native/Maintenance/Compact":     compactions(``),
		"native/Maintenance/Snapshot":    wholeState(reading(8)),
		"native/Maintenance/SetQuota":    {ordinary: setQuotas},
		"native/Maintenance/RemoveQuota": {ordinary: rootRPC(removeQuotas.text, quotaEach)},
		"native/Maintenance/ListQuotas":  {ordinary: rootRPC(``, quotaEach)},
		"native/Sites/Status":            {ordinary: rootRPC(``)},
		"native/Sites/WaitUntilCovered":  {ordinary: rpc(`revision:1 timeout_ms:100`)},
	}
	kinds.leaveOut("native/Cluster/", "AddMember RemoveMember PromoteMember UpdateMember ReplaceMember MoveLeader", changesMembers)
	kinds.leaveOut("native/Cluster/", "InviteMember WithdrawInvitation Join", changesMembers)
	kinds.leaveOut("native/Sites/", "Add Rename Switchover Failover Resume Return Forget", "an operator changes the sites with it")
	kinds.leaveOut("native/Maintenance/", "RotateTokenKey", changesLogins)
	return kinds
}
