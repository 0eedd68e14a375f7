"""The parts of `.ci/full`, which runs the long checks and can be continued.

`.ci/full` selects the checks that have not passed on the present inputs. The runner makes their
builds, runs each check in a sandbox, and adds its result to the record.

- `check.py`, `catalog.py`, `functions.sh`: what a check is, the list, and its longer commands
- `inputs.py`: decides what counts as the same code
- `record.py`: stores the results, and prints the table
- `runner.py`: runs the builds and the checks
- `sandbox.py`, `enter.sh`: confine a command, and remove what it leaves
- `tests.py`: tests all of this with fake checks
"""
