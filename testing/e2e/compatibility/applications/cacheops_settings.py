"""The Django settings of django-cacheops' own tests, with the URL of ringkv."""

import os

from tests.settings import *

CACHEOPS_REDIS = os.environ["RINGKV_URL"]
