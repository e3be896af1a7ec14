"""Checks real responses against the server's OpenAPI document."""
import jsonschema


def closed(schema):
    """The same schema, but objects with listed properties may have no others."""
    schema = dict(schema)
    if "items" in schema:
        schema["items"] = closed(schema["items"])
    if "properties" in schema:
        schema["properties"] = {name: closed(member) for name, member in schema["properties"].items()}
        schema["additionalProperties"] = False
    return schema


class Contract:
    def __init__(self, server):
        self.document = server.get("/api/v1/openapi.json").json
        self.operations = {
            operation["operationId"]: {**operation, "method": method.upper(), "path": path}
            for path, methods in self.document["paths"].items() for method, operation in methods.items()
            if "x-access" in operation}  # the management API

    def check(self, operation_id, response):
        """Asserts that the document describes this response, and returns it."""
        responses = self.operations[operation_id]["responses"]
        if response.status >= 400:
            error = self.document["components"]["responses"]["Error"]
            schema = error["content"]["application/json"]["schema"]
        else:
            assert str(response.status) in responses, (operation_id, response.status)
            content = responses[str(response.status)].get("content")
            if content is None:
                assert response.body == b""
                return response
            schema = closed(content[response.headers["content-type"]]["schema"])
        if schema["type"] != "string":
            jsonschema.Draft202012Validator(schema).validate(response.json)
        return response
