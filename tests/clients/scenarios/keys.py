"""Keys and values arrive as they were sent."""

from suite.catalog import Sharing, scenario
from suite.clusters import SingleMember
from suite.drivers import ALL_DRIVERS
from suite.play import Play
from suite.trace import expect


@scenario(drivers=ALL_DRIVERS)
async def put_get_and_delete(play: Play) -> None:
    a = await play.actor("a")
    await a.get("/greeting").returns(value=None)
    first = await a.put("/greeting", 'grüß "dich"\n').returns()
    await a.get("/greeting").returns(value='grüß "dich"\n')
    second = await a.put("/greeting", "").returns()
    expect(second["revision"] > first["revision"], "revisions rise")
    await a.get("/greeting").returns(value="")
    await a.call("delete", key="/greeting").returns()
    await a.get("/greeting").returns(value=None)
    await a.call("delete", key="/greeting").returns()


@scenario()
async def conditions_choose_the_branch(play: Play) -> None:
    a = await play.actor("a")
    await a.call("cas", key="/state", expected=None, value="").returns(succeeded=True)
    await a.call("cas", key="/state", expected=None, value="again").returns(succeeded=False)
    await a.call("cas", key="/state", expected="", value="open").returns(succeeded=True)
    await a.call("cas", key="/absent", expected="", value="wrong").returns(succeeded=False)
    transaction = {"when": [["/state", "open"]], "then": [["/state", "paid"], ["/paid", "1"]], "otherwise": [["/refused", "1"]]}
    await a.call("txn", None, **transaction).returns(succeeded=True)
    await a.call("txn", None, **transaction).returns(succeeded=False)
    await a.call("range", prefix="/").returns(records=[["/paid", "1"], ["/refused", "1"], ["/state", "paid"]])


@scenario()
async def binary_keys_and_a_prefix_that_ends_with_ff(play: Play) -> None:
    a = await play.actor("a")
    base = "hex:" + play.prefix.encode().hex()
    inside = [[base + "80ff", "hex:00ff"], [base + "80ff00", "hex:fe"], [base + "80ffff", "hex:c328"]]
    for key, value in [[base + "80fe", "before"], *inside, [base + "81", "after"]]:
        await a.put(key, value).returns()
    await a.get(base + "80ff00").returns(value="hex:fe")
    await a.call("range", prefix=base + "80ff").returns(records=inside)


# Unoptimized members are busy with these values for seconds, which would end the short sessions of other plays.
@scenario(SingleMember, Sharing.OWN_CLUSTER)
async def values_of_1_mib_fill_several_pages(play: Play) -> None:
    a = await play.actor("a")
    records = [[f"/large/{index}", str(index) * (1 << 20)] for index in range(5)]
    for key, value in records:
        await a.put(key, value).returns()
    await a.get("/large/0").returns(value=records[0][1])
    await a.call("range", prefix="/large/").returns(records=records)


@scenario()
async def numbers_above_2_to_the_53_stay_exact(play: Play) -> None:
    a = await play.actor("a")
    await a.call("add", key="/count", delta=2**53 + 1).returns(value=2**53 + 1)
    await a.call("add", key="/count", delta=-(2**62)).returns(value=2**53 + 1 - 2**62)
    await a.call("add", key="/count", delta=2**62 - 2**53 - 1).returns(value=0)
    await a.lock("held").returns()
    (claim,) = await play.until_claims(holders=1, waiters=0)
    expect(int(claim["session"]) > 2**53, "the session's id does not fit into a float")
    await a.release("held").returns()
    await play.until_claims(holders=0, waiters=0)


@scenario()
async def bad_requests_fail_and_the_client_goes_on(play: Play) -> None:
    a = await play.actor("a")
    # If sending takes more than a second, the first attempt has no answer, and the client cannot know its outcome.
    await a.put("/huge", "x" * 1_700_000).fails(("Invalid", "Unknown"))
    await a.put("", "no key").fails("Invalid")
    await a.put("/text", "no number").returns()
    await a.call("add", key="/text", delta=1).fails("Rejected", code="BAD_VALUE")
    await a.call("range", prefix="/").returns(records=[["/text", "no number"]])
