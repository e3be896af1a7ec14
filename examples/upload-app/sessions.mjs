// A stand-in for your application's sign-in: two users, and no passwords.
import { randomUUID } from "node:crypto";

const USERS = ["1", "2"];
/** @type {Map<string, string>} */
const userBySession = new Map();

/** @type {import("express").RequestHandler} */
export const signIn = (request, response) => {
  if (!USERS.includes(request.body?.user)) return response.status(401).send("There is no such user.");
  const session = randomUUID();
  userBySession.set(session, request.body.user);
  response.cookie("upload_app", session, { httpOnly: true, sameSite: "strict" }).redirect(303, "/");
};

/** @param {import("express").Request} request */
export function signedInUser(request) {
  const session = request.get("Cookie")?.match(/(?:^|; )upload_app=([^;]*)/)?.[1];
  return userBySession.get(session ?? "");
}
