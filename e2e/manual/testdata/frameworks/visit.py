"""Usage: visit.py MANUAL memcached|redis [SESSION]. See e2e/manual/frameworks_linux_test.go."""
import re
import sys

import django
from django.conf import settings

manual, protocol, *session = sys.argv[1:]
with open(manual, encoding="utf-8") as page:
    blocks = re.findall(r"```python\n(.*?)```", page.read(), re.S)
recipe = {}
exec(next(block for block in blocks if protocol in block), recipe)
settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    **{name: value for name, value in recipe.items() if name.isupper()},
)
django.setup()

from django.core.cache import cache, caches
from django.http import HttpResponse
from django.test import Client
from django.urls import path


def visit(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse()


urlpatterns = [path("visit", visit), path("count", lambda request: HttpResponse(str(request.session.get("visits"))))]
browser = Client()
if session:
    browser.cookies["sessionid"] = session[0]
browser.get("/visit")

pages = {"a": "1", "b": "2", "c": "3"}
for store in cache, caches["sessions"]:
    assert not store.set_many(pages)
    assert store.get_many(pages) == pages
cache.clear()
assert cache.get_many(pages) == {}, "the cache was not cleared"
assert caches["sessions"].get_many(pages) == pages, "durable keys were cleared"
caches["sessions"].delete_many(list(pages))
print(browser.cookies["sessionid"].value, browser.get("/count").content.decode())
