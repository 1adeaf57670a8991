"""A sample of the generated deployments. `make deployments` makes 200 with each driver."""

from soak.application import Application
from soak.deployments import deploy_repeatedly
from suite.catalog import scenario
from suite.places import Place
from suite.play import SHORT_SESSION, Play
from suite.trace import STEP_TIMEOUT, expect


@scenario(is_slow=True, only_in=Place)
async def orderly_deployment_and_one_with_kills(play: Play) -> None:
    # Other plays share the machine, so only the long run limits the time until an owner returns.
    problems, _ = await deploy_repeatedly(Application(play, 2 * SHORT_SESSION), count=2, reaction_seconds=STEP_TIMEOUT)
    expect(not problems, f"the deployments keep their promises; got {problems}")
