// An Express application with its sessions in connect-redis. Arguments: its own port, and the Redis port.

import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";

const [port, redisPort] = process.argv.slice(2);
const client = await createClient({ url: `redis://127.0.0.1:${redisPort}` })
  .on("error", console.error)
  .connect();

const app = express();
app.use(
  session({ store: new RedisStore({ client }), secret: "only for this test", resave: false, saveUninitialized: false }),
);

const describe = (state) => ({ user: state?.user ?? null, visits: state?.visits ?? 0 });

app.get("/whoami", (request, response) => response.json(describe(request.session)));

app.get("/login", (request, response, next) =>
  request.session.regenerate((error) => {
    if (error) return next(error);
    request.session.user = request.query.user;
    request.session.cookie.maxAge = 1000 * Number(request.query.seconds);
    response.json(describe(request.session));
  }),
);

app.get("/visit", (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  response.json(describe(request.session));
});

app.get("/logout", (request, response, next) =>
  request.session.destroy((error) => (error ? next(error) : response.json(describe()))),
);

app.listen(Number(port), "127.0.0.1");
